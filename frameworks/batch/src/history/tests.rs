use mesos_batch_api::Owner;

use super::*;

type Store = BTreeMap<String, String>;

fn job(id: JobId, user: &str) -> Job {
    Job { id, owner: Owner { user: user.to_owned(), ..Owner::default() }, ..Job::default() }
}

fn row(index: Option<u32>, state: State) -> JobRow {
    JobRow { index, state, ..JobRow::default() }
}

fn end(history: &mut History, job: Job, state: State) {
    history.record(&job, row(None, state));
    let now = Timestamp(job.id);
    history.close(job, BTreeMap::new(), String::new(), now);
}

fn commit(history: &mut History, store: &mut Store) {
    for (key, value) in history.take_dirty() {
        match value {
            Some(value) => store.insert(key, value),
            None => store.remove(&key),
        };
    }
}

#[test]
fn a_follower_sees_each_result_once_across_merges_and_reloads() {
    let (mut history, mut store, mut seen, mut cursor) = (History::default(), Store::new(), Vec::new(), 0);
    for index in 0..=700 {
        history.record(&job(1, "alice"), row(Some(index), State::Completed));
        commit(&mut history, &mut store);
        if index % 7 == 0 {
            history = History::load(&mut store.clone()).unwrap();
            let page = history.results(1, cursor, 100);
            seen.extend(page.rows.iter().filter_map(|row| row.index));
            cursor = page.cursor;
        }
    }
    assert!(seen.into_iter().eq(0..=700));
    assert!(store.len() < 2 * MERGE_SEGMENTS);
}

#[test]
fn a_retry_supersedes_the_earlier_result() {
    let (mut history, array) = (History::default(), job(1, "alice"));
    history.record(&array, row(Some(1), State::Failed));
    history.record(&array, JobRow { group: Some((2..=4).into()), ..row(None, State::Cancelled) });
    history.take_dirty();
    [1, 3].into_iter().for_each(|index| history.record(&array, row(Some(index), State::Completed)));
    let first = history.rows(1, None, 0, 1);
    assert_eq!(first.rows, [JobRow { group: "2,4".parse().ok(), ..row(None, State::Cancelled) }]);
    assert!(!first.is_last);
    assert_eq!(history.rows(1, Some(&(1..=1).into()), 0, 10).rows, [row(Some(1), State::Completed)]);
}

#[test]
fn a_reopened_job_is_not_ended_until_it_ends_again() {
    let (mut history, mut store) = (History::default(), Store::new());
    end(&mut history, job(5, "alice"), State::Failed);
    commit(&mut history, &mut store);
    assert_eq!(history.reopen(5).unwrap().state, State::Failed);
    commit(&mut history, &mut store);
    let mut history = History::load(&mut store).unwrap();
    assert_eq!(history.ended(0..=9, Timestamp(0)).next(), None);
    end(&mut history, job(5, "alice"), State::Completed);
    assert_eq!(history.ended(0..=9, Timestamp(5)).map(|it| it.state).collect::<Vec<_>>(), [State::Completed]);
    assert_eq!(history.ended(0..=9, Timestamp(6)).count(), 0);
}

#[test]
fn a_flood_stays_bounded_and_evicts_only_its_own_history() {
    let (mut history, mut store) = (History { bytes_max: 100_000, ..History::default() }, Store::new());
    end(&mut history, job(1, "alice"), State::Completed);
    history.record(&job(2, "bob"), row(Some(0), State::Completed));
    for id in 3..2000 {
        end(&mut history, job(id, "bob"), State::Completed);
        commit(&mut history, &mut store);
    }
    assert!(store.values().map(String::len).sum::<usize>() < 100_000);
    assert_eq!([1, 3, 1999].map(|id| history.get(id).is_some()), [true, false, true]);
    history.record(&job(2, "bob"), row(Some(1), State::Completed));
    let page = history.results(2, 0, 10);
    assert_eq!((page.n_expired, page.rows.len(), page.cursor), (1, 1, 2));
}
