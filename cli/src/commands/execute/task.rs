//! Builds `TaskInfo`s from the flags of `mesos execute`.

use mesos_api::resources::Resources;
use mesos_api::v1::command_info::Uri;
use mesos_api::v1::tty_info::WindowSize;
use mesos_api::v1::{
    CommandInfo, ContainerInfo, Environment, Image, TaskInfo, TtyInfo, container_info, image,
};
use serde_json::{Value, json};

use super::ExecuteFlags;
use crate::error::CommandError::{self, Usage};

pub(super) fn of(flags: &ExecuteFlags) -> Result<Vec<TaskInfo>, CommandError> {
    if let Some(text) = &flags.task_group {
        let group = parse("task_group", text)?;
        if let Some(name) = group.as_object().and_then(|group| group.keys().find(|name| *name != "tasks")) {
            return Err(Usage(format!("unknown field `{name}` in --task-group; it has only `tasks`")));
        }
        let tasks = group.get("tasks").and_then(Value::as_array).cloned().unwrap_or_default();
        if tasks.is_empty() {
            return Err(Usage("--task-group has no tasks; expected {\"tasks\":[…]}".to_owned()));
        }
        let tasks = tasks.into_iter().enumerate();
        return tasks.map(|(n, task)| task_from_json(task, &format!("{}.{}", flags.name, n + 1))).collect();
    }
    let task = match &flags.task {
        Some(text) => task_from_json(parse("task", text)?, &flags.name)?,
        None => command(flags)?,
    };
    if flags.instances == 1 {
        return Ok(vec![task]);
    }
    let instance = |n: u32| {
        let id = format!("{}.{n}", task.task_id);
        TaskInfo { name: id.clone(), task_id: id.into(), ..task.clone() }
    };
    Ok((1..=flags.instances).map(instance).collect())
}

/// Returns the resources that one offer must contain: a single task's, or the whole group's.
pub(super) fn needed(tasks: &[TaskInfo], is_group: bool) -> String {
    let tasks = if is_group { tasks } else { &tasks[..tasks.len().min(1)] };
    Resources::from_checked(tasks.iter().flat_map(|task| &task.resources)).to_unreserved().to_string()
}

fn parse(flag: &str, text: &str) -> Result<Value, CommandError> {
    serde_json::from_str(text).map_err(|error| Usage(format!("--{flag} is not JSON: {error}")))
}

/// Parses a `TaskInfo`, using `name` if it has none.
fn task_from_json(mut task: Value, name: &str) -> Result<TaskInfo, CommandError> {
    let Some(fields) = task.as_object_mut() else {
        return Err(Usage(format!("expected a task as a JSON object, not `{task}`")));
    };
    let name = fields.entry("name").or_insert_with(|| name.into()).clone();
    fields.entry("task_id").or_insert_with(|| json!({ "value": name }));
    // The agent ID is filled in from the offer.
    fields.insert("agent_id".to_owned(), json!({ "value": "" }));
    mesos_api::json::from_value_strict(&task)
        .map_err(|error| Usage(format!("task {name} is not valid: {error}")))
}

/// Builds the task for a command or an image.
fn command(flags: &ExecuteFlags) -> Result<TaskInfo, CommandError> {
    if flags.image.is_none() && flags.containerizer == "docker" {
        return Err(Usage("--containerizer=docker needs --image".to_owned()));
    }
    if !flags.argv.is_empty() && flags.shell {
        return Err(Usage("--argv needs --no-shell".to_owned()));
    }
    let (words, has_image) = (&flags.common.arguments, flags.image.is_some());
    let (shell, value, arguments) = match (&flags.command, flags.common.shell_line(has_image)) {
        (Some(program), _) if !flags.shell && flags.argv.is_empty() => {
            (false, Some(program.clone()), vec![program.clone()])
        }
        (Some(command), _) => (flags.shell, Some(command.clone()), flags.argv.clone()),
        (None, _) if !flags.argv.is_empty() => {
            return Err(Usage("--argv needs --command; pass the arguments after `--`".to_owned()));
        }
        (None, _) if words.is_empty() && !has_image => {
            return Err(Usage("nothing to run; pass a command after `--`, or --image".to_owned()));
        }
        (None, Some(line)) if flags.shell => (true, Some(line.to_owned()), Vec::new()),
        // Without `value`, the image's entrypoint receives the arguments.
        (None, _) => (false, words.first().filter(|_| !has_image).cloned(), words.clone()),
    };
    let command = CommandInfo {
        shell: Some(shell),
        value,
        arguments,
        environment: Some(Environment { variables: flags.common.task_variables() }),
        uris: flags.uris.iter().map(|uri| Uri { value: uri.clone(), ..Default::default() }).collect(),
        ..Default::default()
    };
    let resources = flags.common.resources(&flags.resources)?;
    Ok(TaskInfo {
        name: flags.name.clone(),
        task_id: flags.name.as_str().into(),
        resources: resources.to_messages(),
        command: Some(command),
        container: container(flags)?,
        limits: flags.rates.rates().into_iter().map(|(rate, limit)| rate.to_limit(limit)).collect(),
        ..Default::default()
    })
}

fn container(flags: &ExecuteFlags) -> Result<Option<ContainerInfo>, CommandError> {
    let volumes = flags.common.task_volumes()?;
    // Only query the size for `--tty`: without a terminal, the query spawns two processes.
    let size = flags.tty.then(crossterm::terminal::size).and_then(Result::ok);
    let window_size = size.map(|(columns, rows)| WindowSize { rows: rows.into(), columns: columns.into() });
    let tty_info = flags.tty.then_some(TtyInfo { window_size });
    if let Some(image) = flags.image.clone().filter(|_| flags.containerizer == "docker") {
        return Ok(Some(ContainerInfo {
            r#type: container_info::Type::Docker as i32,
            docker: Some(container_info::DockerInfo { image, ..Default::default() }),
            tty_info,
            volumes,
            ..Default::default()
        }));
    }
    let image = flags.image.as_ref().map(|name| Image {
        r#type: image::Type::Docker as i32,
        docker: Some(image::Docker { name: name.clone(), ..Default::default() }),
        ..Default::default()
    });
    Ok((flags.tty || image.is_some() || !volumes.is_empty()).then(|| ContainerInfo {
        r#type: container_info::Type::Mesos as i32,
        mesos: image.map(|image| container_info::MesosInfo { image: Some(image) }),
        tty_info,
        volumes,
        ..Default::default()
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args, FromArgMatches};

    fn tasks(words: &[&str]) -> Result<Vec<TaskInfo>, CommandError> {
        let matches = ExecuteFlags::augment_args(clap::Command::new("execute"))
            .get_matches_from([&["execute"], words].concat());
        let flags = ExecuteFlags::from_arg_matches(&matches).unwrap();
        of(&flags)
    }

    #[test]
    fn instances_have_numbers() {
        let all = tasks(&["--command=true", "--name=web", "--instances=2", "--uri=http://h/a.tgz"]).unwrap();
        assert_eq!(all.iter().map(|task| task.task_id.as_str()).collect::<Vec<_>>(), ["web.1", "web.2"]);
        assert_eq!(all[1].command.as_ref().unwrap().uris[0].value, "http://h/a.tgz");
        assert_eq!(all[0].container, None);
        assert_eq!(needed(&all, false), "cpus:1; mem:128");
    }

    #[test]
    fn volumes_have_two_forms() {
        let json = r#"--volumes=[{"mode":"RO","container_path":"/in","host_path":"/out"}]"#;
        for words in [&["--command=true", "--volume=/out:/in:ro"], &["--command=true", json]] {
            let container = tasks(words).unwrap().remove(0).container.unwrap();
            let volume = &container.volumes[0];
            assert_eq!((volume.host_path(), &*volume.container_path), ("/out", "/in"));
            assert_eq!(volume.mode(), mesos_api::v1::volume::Mode::Ro);
        }
    }

    #[test]
    fn tasks_of_a_group_need_no_ids() {
        let group =
            r#"--task-group={"tasks":[{"command":{"value":"a"}},{"name":"b","command":{"value":"b"}}]}"#;
        let all = tasks(&["--name=g", group]).unwrap();
        assert_eq!(all.iter().map(|task| task.task_id.as_str()).collect::<Vec<_>>(), ["g.1", "b"]);
        let error = tasks(&["--task-group=[]"]).unwrap_err().to_string();
        assert!(error.contains("no tasks"), "{error:?}");
        let error = tasks(&["--task=[]"]).unwrap_err().to_string();
        assert!(error.contains("JSON object"), "{error:?}");
    }
}
