//! `mesos top`: the cluster on a terminal, live.

mod lists;
mod view;

use std::io::IsTerminal;
use std::process::{Command, ExitCode};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use clap::Args;
use crossterm::event::{Event, KeyCode, KeyEventKind, KeyModifiers};
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

use super::lists::Object;
use super::why::why;
use crate::client::{Client, ClusterFlags, path};
use lists::LISTS;
use view::{Pressed, View};

/// The time between two looks at the master.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time between two looks at the keyboard.
const FRAME: Duration = Duration::from_millis(100);

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos top rack:r7
  mesos top tasks state:failed

Keys:
  1 to 4   agents, tasks, frameworks, roles
  /        filter the list: state:failed, rack:r7
  o        another order
  j k      down and up, as the arrows
  w        why the chosen agent, framework or role gets nothing
  l        the log of the chosen task or agent
  s f      a shell in the chosen task, and its files
  d        drain the chosen agent; it asks first
  q        quit")]
pub(crate) struct TopFlags {
    /// The first list (agents, tasks, frameworks or roles), its filter, or both.
    #[arg(value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// What to ask for: a list, its order and its filter.
type Wanted = (usize, usize, String);

/// What the master says.
struct Seen {
    summary: Object,
    rows: Vec<Object>,
    failed_per_minute: f64,
}

pub(crate) fn run(flags: TopFlags) -> anyhow::Result<ExitCode> {
    anyhow::ensure!(
        std::io::stdout().is_terminal(),
        "`mesos top` needs a terminal; `mesos status -w` and `mesos agents -w` do not"
    );
    let client = flags.cluster.client()?;
    let mut view = View::of(&flags.filter);
    // So that a wrong address or filter is an error, not an empty screen.
    look(&client, &view.wanted())?;
    let client = client.impatient();
    // Ctrl-C ends a command that was started from here, not this program.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let _caught = runtime.block_on(async { signal(SignalKind::interrupt()) })?;
    let (wanted, wants) = channel();
    let (answers, answered) = channel();
    let asks = client.clone();
    std::thread::Builder::new().name("asks".to_owned()).spawn(move || ask(&asks, &wants, &answers))?;
    let mut terminal = ratatui::init();
    let _ = wanted.send(view.wanted());
    // Each drawing writes to the terminal, even if the screen is the same.
    let mut has_news = true;
    let outcome = loop {
        while let Ok(answer) = answered.try_recv() {
            view.take(answer, crate::output::now());
            has_news = true;
        }
        if std::mem::take(&mut has_news)
            && let Err(error) = terminal.draw(|frame| view.draw(frame))
        {
            break Err(error.into());
        }
        let key = match next_key() {
            Ok(Some(key)) => key,
            Ok(None) => continue,
            Err(error) => break Err(error),
        };
        has_news = true;
        let before = view.wanted();
        match view.press(key) {
            Pressed::Nothing => {}
            Pressed::Quit => break Ok(ExitCode::SUCCESS),
            Pressed::Why(of) => {
                view.text =
                    Some(why(&client, &of).map_or_else(|error| format!("{error:#}"), |it| it.text(None)));
            }
            Pressed::Run(words) => {
                ratatui::restore();
                let ended = run_command(&words, &flags.cluster);
                terminal = ratatui::init();
                if let Err(error) = ended {
                    view.text = Some(format!("{error:#}"));
                }
            }
        }
        if view.wanted() != before {
            let _ = wanted.send(view.wanted());
        }
    };
    ratatui::restore();
    outcome
}

/// Runs another command of this program, and waits until the person has read its output.
fn run_command(words: &[String], cluster: &ClusterFlags) -> anyhow::Result<()> {
    println!("$ mesos {}", words.join(" "));
    Command::new(std::env::current_exe()?).args(words).args(cluster.arguments()).status()?;
    println!("— Enter goes back —");
    std::io::stdin().read_line(&mut String::new())?;
    Ok(())
}

fn next_key() -> anyhow::Result<Option<KeyCode>> {
    if !crossterm::event::poll(FRAME)? {
        return Ok(None);
    }
    Ok(match crossterm::event::read()? {
        Event::Key(key) if key.kind == KeyEventKind::Press => match key.code {
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => Some(KeyCode::Char('q')),
            code => Some(code),
        },
        _ => None,
    })
}

/// Asks the master whenever something else is wanted, and at intervals. Ends with the program.
fn ask(client: &Client, wants: &Receiver<Wanted>, answers: &Sender<Result<Seen, String>>) {
    let mut wanted = (0, 0, String::new());
    loop {
        match wants.recv_timeout(INTERVAL) {
            Ok(next) => wanted = next,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        if answers.send(look(client, &wanted).map_err(|error| format!("{error:#}"))).is_err() {
            return;
        }
    }
}

fn look(client: &Client, (list, order, filter): &Wanted) -> anyhow::Result<Seen> {
    let list = &LISTS[*list];
    let sort = list.orders[order % list.orders.len()];
    let asked =
        path(&format!("/views/{}", list.view), &[("filter", filter), ("sort", sort), ("rows", "500")]);
    let summary = client.get_json("/views/summary")?;
    let history: Value = client.get_json("/views/history")?;
    let window: Value = client.get_json(&asked)?;
    let rows = window["rows"].as_array().into_iter().flatten().filter_map(|row| row.as_object().cloned());
    let failed = history["failed_per_minute"].as_array().and_then(|all| all.last()?.as_f64());
    Ok(Seen { summary, rows: rows.collect(), failed_per_minute: failed.unwrap_or_default() })
}
