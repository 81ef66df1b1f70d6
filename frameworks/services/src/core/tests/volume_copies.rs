//! Imports, moves, and names that have several volumes.

use mesos_api::problems::Condition;

use super::named_volumes::{app, volume_ids};
use super::*;
use crate::core::named_volumes::VolumeError;
use crate::core::volumes::persistence_id;
use crate::spec::{Constraint, INCOMING, is_copy};

const HOLDER: &str = "/shop/volume-copy-1";

fn scale(world: &mut ServicesFixture, instances: usize) {
    let mut db = app("db", "1", &["x"]);
    db["instances"] = instances.into();
    world.update(json!([db])).unwrap();
    world.settle();
}

/// Starts the holder of a destination on agent `b`. Returns its task ID.
fn open_destination(world: &mut ServicesFixture) -> String {
    let mut spec =
        world.services.all[&id("/shop/db")].latest_spec().as_volume_holder(&format!("x{INCOMING}"));
    let (field_name, operator) = ("hostname".to_owned(), "IS".to_owned());
    spec.template.constraints = vec![Constraint { field_name, operator, value: Some("b".to_owned()) }];
    let (services, new_stacks) = ([(id(HOLDER), Some(spec))].into(), [id(HOLDER)].into());
    world.request(Request { services, new_stacks, ..Request::default() }).unwrap();
    world.settle();
    world.task_ids().pop().unwrap()
}

fn commit(world: &mut ServicesFixture, task: &str) -> Result<(), VolumeError> {
    let result = world.services.commit_move(&id("/shop"), "x", task, world.now);
    world.act();
    result
}

/// Returns the persistence ID that the database mounts.
fn mounted(world: &ServicesFixture) -> Option<String> {
    let task = world.tasks.values().find(|it| it.info.task_id.as_str().starts_with("shop_db."))?;
    task.info.resources.iter().find_map(persistence_id).map(str::to_owned)
}

fn is_reported(world: &ServicesFixture) -> bool {
    world.services.problems(world.now).iter().any(|it| it.condition == Condition::VolumeDetached)
}

fn attach(world: &mut ServicesFixture, volume: &str) -> Result<(), VolumeError> {
    let result = world.services.attach_named_volume(volume);
    world.act();
    world.settle();
    result
}

fn mark_gone(world: &mut ServicesFixture, agent: &str, volume: &str) {
    let (task_id, agent_id, state) =
        (volume.into(), Some(agent.into()), TaskState::TaskGoneByOperator as i32);
    world.services.status(&TaskStatus { task_id, agent_id, state, ..TaskStatus::default() }, world.now);
    world.act();
}

/// Returns a cluster whose stopped database has a volume on agent `a`.
fn with_stopped_database() -> ServicesFixture {
    let mut world = ServicesFixture::new(&["a", "b"]);
    scale(&mut world, 1);
    scale(&mut world, 0);
    world
}

#[test]
fn no_restore_starts_a_service_on_a_wrong_volume_or_deletes_the_right_one() {
    const STEPS: [&str; 8] = ["nothing", "run", "stop", "open", "commit", "close", "run", "stop"];
    let pairs = (0..STEPS.len()).flat_map(|lost| (0..=lost).map(move |saved| (saved, lost)));
    // While `a` is away, the source of the move survives.
    for ((saved, lost), is_away) in pairs.flat_map(|it| [(it, false), (it, true)]) {
        let mut world = ServicesFixture::new(&["a", "b"]);
        let (mut backup, mut holder, mut right, mut away) = (Default::default(), String::new(), None, None);
        for (n, step) in STEPS.into_iter().enumerate().take(lost + 1) {
            match step {
                "run" => scale(&mut world, 1),
                "stop" => scale(&mut world, 0),
                "open" => holder = open_destination(&mut world),
                "commit" => {
                    right = volume_ids(&world).into_iter().find(|it| is_copy(it));
                    away = is_away.then(|| world.agents.remove_entry("a").unwrap());
                    commit(&mut world, &holder).unwrap();
                }
                "close" => world.remove(HOLDER),
                _ => {}
            }
            world.settle();
            right = right.or(mounted(&world));
            if n == saved {
                backup = world.stored.clone();
            }
        }
        let (Some(right), case) = (right, format!("{saved} {lost} {is_away}")) else { continue };
        let was_running = mounted(&world).is_some();
        world.agents.extend(away);
        world.stored = backup;
        restore::differences(&mut world);
        world.restart();
        if world.services.has_service(&id(HOLDER)) {
            world.remove(HOLDER);
        }
        world.settle();
        scale(&mut world, 1);
        if mounted(&world).is_none() {
            assert!(is_reported(&world) && !was_running, "{case}");
            attach(&mut world, &right).unwrap();
        }
        assert_eq!(mounted(&world), Some(right), "{case}");
        assert_eq!(is_reported(&world), volume_ids(&world).len() > 1, "{case}");
    }
}

#[test]
fn only_the_task_that_has_filled_a_destination_commits_it() {
    let mut world = with_stopped_database();
    let (before, first) = (volume_ids(&world), open_destination(&mut world));
    world.send_status(&first, TaskState::TaskFinished);
    world.settle();
    assert_eq!((world.services.has_service(&id(HOLDER)), volume_ids(&world)), (false, before));
    let second = open_destination(&mut world);
    assert_eq!(commit(&mut world, &first), Err(VolumeError::Interrupted));
    assert_eq!(commit(&mut world, &second), Ok(()));
}

#[test]
fn a_volume_that_returns_after_its_replacement_is_reported_and_can_be_attached() {
    let (mut world, old, new) = with_two_volumes();
    scale(&mut world, 1);
    assert!(is_reported(&world) && mounted(&world) == Some(new.clone()));
    assert_eq!(attach(&mut world, &old), Err(VolumeError::InUse(id("/shop/db"))));
    scale(&mut world, 0);
    attach(&mut world, &old).unwrap();
    scale(&mut world, 1);
    assert!(is_reported(&world) && mounted(&world) == Some(old.clone()));
    assert!(world.services.destroy_named_volume(&old, world.now).is_err());
    world.services.destroy_named_volume(&new, world.now).unwrap();
    world.settle();
    assert_eq!((world.services.problems(world.now), volume_ids(&world)), (vec![], vec![old]));
}

/// Returns a cluster whose stopped database has a volume on `b`, and an older one on `a2`, which was gone. Also returns their IDs.
fn with_two_volumes() -> (ServicesFixture, String, String) {
    let mut world = with_stopped_database();
    let (old, resources) = (volume_ids(&world).remove(0), world.agents.remove("a").unwrap());
    mark_gone(&mut world, "a", &old);
    world.request(world.services.abandon_request(&id("/shop/db")).unwrap()).unwrap();
    world.settle();
    let new = mounted(&world).unwrap();
    world.restart();
    assert!(!world.services.wanted_roles(world.now).is_empty());
    world.agents.insert("a2".to_owned(), resources);
    scale(&mut world, 0);
    (world, old, new)
}

#[test]
fn an_outdated_volume_does_not_replace_a_lost_one() {
    let (mut world, _, new) = with_two_volumes();
    world.agents.remove("b");
    mark_gone(&mut world, "b", &new);
    scale(&mut world, 1);
    assert!(is_reported(&world) && mounted(&world).is_none());
}

#[test]
fn a_restore_does_not_undo_the_choice_of_a_volume() {
    let (mut world, old, _) = with_two_volumes();
    let backup = world.stored.clone();
    attach(&mut world, &old).unwrap();
    world.stored = backup;
    restore::differences(&mut world);
    world.restart();
    scale(&mut world, 1);
    assert!(is_reported(&world) && mounted(&world).is_none());
}

#[test]
fn the_source_of_a_move_is_not_created_again_beside_its_copy() {
    let mut world = with_stopped_database();
    let (backup, holder) = (world.stored.clone(), open_destination(&mut world));
    commit(&mut world, &holder).unwrap();
    world.remove(HOLDER);
    world.settle();
    let (copy, away) = (volume_ids(&world), world.agents.remove_entry("b"));
    world.stored = backup;
    restore::differences(&mut world);
    world.restart();
    world.agents.extend(away);
    scale(&mut world, 1);
    world.settle();
    assert_eq!((is_reported(&world), mounted(&world), volume_ids(&world)), (true, None, copy));
}

#[test]
fn an_import_keeps_a_lost_volume_that_returns_meanwhile() {
    let mut world = with_stopped_database();
    let (old, resources) = (volume_ids(&world).remove(0), world.agents.remove("a").unwrap());
    mark_gone(&mut world, "a", &old);
    let holder = open_destination(&mut world);
    world.agents.insert("a2".to_owned(), resources);
    world.settle();
    commit(&mut world, &holder).unwrap();
    world.settle();
    assert!(is_reported(&world) && volume_ids(&world).contains(&old));
}

#[test]
fn the_volumes_that_services_connect_move_together() {
    let mut world = ServicesFixture::new(&["a"]);
    let mut apps = [app("db", "1", &["x", "y"]), app("log", "1", &["y", "z"]), app("other", "1", &["w"])];
    world.update(json!(apps)).unwrap();
    world.settle();
    let followers = Ok(vec!["/shop/y".to_owned(), "/shop/z".to_owned()]);
    for (n, expected) in [Err(VolumeError::InUse(id("/shop/log"))), followers].into_iter().enumerate() {
        apps[n]["instances"] = 0.into();
        world.update(json!(apps)).unwrap();
        world.settle();
        assert_eq!(world.services.check_followers(&id("/shop"), "x", "b"), expected);
    }
}

#[test]
fn an_import_says_that_it_waits_for_disk() {
    let mut world = ServicesFixture::new(&["a"]);
    scale(&mut world, 1);
    scale(&mut world, 0);
    world.agents.get_mut("a").unwrap().retain(|it| it.name != "disk" || persistence_id(it).is_some());
    let db = world.services.all[&id("/shop/db")].latest_spec();
    let mut spec = db.as_volume_holder(&format!("x{INCOMING}"));
    spec.template.volumes.extend(db.template.volumes.clone());
    let (services, new_stacks) = ([(id(HOLDER), Some(spec))].into(), [id(HOLDER)].into());
    world.request(Request { services, new_stacks, ..Request::default() }).unwrap();
    world.answer("a");
    let detail = world.services.problems(world.now).remove(0).detail;
    assert!(detail.contains("lacks free disk") && detail.ends_with("beside the volume"), "{detail}");
}
