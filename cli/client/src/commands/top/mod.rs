//! `mesos top`: a live, full-screen view of the cluster.

mod lists;
mod view;

use std::io::IsTerminal;
use std::process::{Command, ExitCode};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use clap::Args;
use crossterm::event::{Event, KeyCode, KeyEventKind, KeyModifiers};
use lists::{LISTS, Table};
use mesos_api::views::{History, Summary};
use tokio::signal::unix::{SignalKind, signal};
use view::{KeyAction, View};

use super::why::{full_text, why};
use crate::client::{Client, ClusterFlags};
use crate::output::outln;

/// How often the master is polled.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often the keyboard is polled.
const FRAME: Duration = Duration::from_millis(100);

#[derive(Args, Debug, Clone)]
#[command(after_help = "Examples:
  mesos top rack:r7
  mesos top tasks state:failed

Keys:
  1 to 4   agents, tasks, frameworks, roles
  /        filter the list: state:failed, rack:r7
  o        change the sort order
  j k      move down and up (or use the arrow keys)
  w        explain offers for the selected agent, framework or role
  l        show the log of the selected task or agent
  s f      open a shell in the selected task, or list its files
  d        drain the selected agent, after confirmation
  q        quit")]
pub(crate) struct TopFlags {
    /// Initial list (agents, tasks, frameworks or roles), a filter, or both.
    #[arg(value_name = "FILTER")]
    filter: Vec<String>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// Index of the list, index of its sort order, and the filter.
type TopQuery = (usize, usize, String);

/// The result of one poll of the master.
struct TopSnapshot {
    summary: Summary,
    list: Table,
    failed_per_minute: f64,
}

pub(crate) fn run(flags: TopFlags) -> anyhow::Result<ExitCode> {
    anyhow::ensure!(
        std::io::stdout().is_terminal(),
        "`mesos top` needs a terminal; `mesos status -w` and `mesos agents -w` do not"
    );
    let client = flags.cluster.client()?;
    let mut view = View::of(&flags.filter);
    // Poll once up front, so that a bad address or filter is an error instead of an empty screen.
    fetch(&client, &view.wanted())?;
    let client = client.without_leader_wait();
    // Catch SIGINT, so that Ctrl-C stops a child command but not `mesos top`.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let _caught = runtime.block_on(async { signal(SignalKind::interrupt()) })?;
    let (wanted, wants) = channel();
    let (answers, answered) = channel();
    let asks = client.clone();
    std::thread::Builder::new()
        .name("asks".to_owned())
        .spawn(move || poll_master(&asks, &wants, &answers))?;
    let mut terminal = ratatui::init();
    let _ = wanted.send(view.wanted());
    // Every draw writes to the terminal, so draw only after a change.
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
            KeyAction::Nothing => {}
            KeyAction::Quit => break Ok(ExitCode::SUCCESS),
            KeyAction::Why(of) => {
                view.text = Some(
                    why(&client, &of).map_or_else(|error| format!("{error:#}"), |it| full_text(&it, None)),
                );
            }
            KeyAction::Run(words) => {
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

/// Runs another `mesos` command, then waits for Enter.
fn run_command(words: &[String], cluster: &ClusterFlags) -> anyhow::Result<()> {
    outln!("$ mesos {}", words.join(" "));
    Command::new(std::env::current_exe()?).args(words).args(cluster.arguments()).status()?;
    outln!("— press Enter to return —");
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

/// Polls the master periodically and whenever the query changes, until a channel closes.
fn poll_master(client: &Client, wants: &Receiver<TopQuery>, answers: &Sender<anyhow::Result<TopSnapshot>>) {
    let mut wanted = (0, 0, String::new());
    loop {
        match wants.recv_timeout(INTERVAL) {
            Ok(next) => wanted = next,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        if answers.send(fetch(client, &wanted)).is_err() {
            return;
        }
    }
}

fn fetch(client: &Client, (list, order, filter): &TopQuery) -> anyhow::Result<TopSnapshot> {
    let list = &LISTS[*list];
    let sort = list.orders[order % list.orders.len()];
    let summary = client.get_json("/views/summary")?;
    let history: History = client.get_json("/views/history")?;
    let failed = history.failed_per_minute.last().copied().unwrap_or_default();
    Ok(TopSnapshot { summary, list: (list.fetch)(client, filter, sort)?, failed_per_minute: failed as f64 })
}
