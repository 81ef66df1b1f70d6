//! Rendering and key bindings of `mesos top`.

use std::collections::VecDeque;

use crossterm::event::KeyCode;
use mesos_api::views::{ResourceUsage, Summary};
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Modifier, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Cell, Paragraph, Row, Table, TableState, Wrap};

use super::lists::{self, LISTS, filled};
use super::{TopQuery, TopSnapshot};
use crate::lists::{joined, or_empty, text};
use crate::output::number;
use crate::task_io::sandbox::is_workload;

/// Number of polls over which the task growth rate is averaged.
const RATE_SAMPLES: usize = 10;

/// In characters.
const WIDTH_MAX: usize = 40;

const KEYS: &str = "1-4 lists  / filter  o order  w why  l log  s shell  f files  d drain  q quit";

/// The action that the caller must take after a key press.
#[derive(Debug, PartialEq)]
pub(crate) enum KeyAction {
    Nothing,
    Quit,
    /// Show `mesos why` for this framework, role or agent.
    Why(String),
    /// Run another `mesos` command.
    Run(Vec<String>),
}

#[derive(Default)]
pub(crate) struct View {
    list: usize,
    order: usize,
    filter: String,
    is_editing_filter: bool,
    shows_help: bool,
    table: TableState,
    summary: Summary,
    shown: lists::Table,
    failed_per_minute: f64,
    /// (time, task count) of the most recent polls.
    tasks: VecDeque<(f64, f64)>,
    problem: String,
    /// Shown instead of the list until the next key press.
    pub(crate) text: Option<String>,
}

impl View {
    /// Creates the initial view from an optional list name followed by a filter.
    pub(crate) fn of(words: &[String]) -> View {
        let list = LISTS.iter().position(|list| words.first().is_some_and(|word| word == list.view));
        let filter = &words[usize::from(list.is_some())..];
        let names_tasks = filter.iter().any(|word| is_workload(word));
        let list = list.or_else(|| LISTS.iter().position(|list| names_tasks && list.view == "tasks"));
        View { list: list.unwrap_or(0), filter: joined(filter), ..View::default() }
    }

    pub(crate) fn wanted(&self) -> TopQuery {
        (self.list, self.order, self.filter.clone())
    }

    pub(crate) fn take(&mut self, answer: anyhow::Result<TopSnapshot>, now: f64) {
        match answer {
            Ok(TopSnapshot { summary, list, failed_per_minute }) => {
                self.tasks.push_back((now, summary.tasks as f64));
                if self.tasks.len() > RATE_SAMPLES {
                    self.tasks.pop_front();
                }
                (self.summary, self.shown, self.failed_per_minute) = (summary, list, failed_per_minute);
                self.problem.clear();
            }
            Err(error) => self.problem = format!("{error:#}"),
        }
    }

    pub(crate) fn press(&mut self, key: KeyCode) -> KeyAction {
        if self.is_editing_filter {
            match key {
                KeyCode::Enter => self.is_editing_filter = false,
                KeyCode::Esc => (self.is_editing_filter, self.filter) = (false, String::new()),
                KeyCode::Backspace => drop(self.filter.pop()),
                KeyCode::Char(c) => self.filter.push(c),
                _ => {}
            }
            return KeyAction::Nothing;
        }
        if self.text.take().is_some() {
            return KeyAction::Nothing;
        }
        self.shows_help = key == KeyCode::Char('?') && !self.shows_help;
        match key {
            KeyCode::Char('q') => return KeyAction::Quit,
            KeyCode::Char(digit @ '1'..='4') => {
                self.list = digit as usize - '1' as usize;
                (self.order, self.filter, self.shown) = (0, String::new(), lists::Table::default());
                self.table = TableState::default();
            }
            KeyCode::Char('/') => self.is_editing_filter = true,
            KeyCode::Char('o') => self.order = (self.order + 1) % LISTS[self.list].orders.len(),
            KeyCode::Char('j') | KeyCode::Down => self.table.select_next(),
            KeyCode::Char('k') | KeyCode::Up => self.table.select_previous(),
            KeyCode::Char(key @ ('w' | 'l' | 's' | 'f' | 'd')) => return self.act(key),
            KeyCode::Esc => self.filter.clear(),
            _ => {}
        }
        KeyAction::Nothing
    }

    /// Returns a key's action for the selected row, or for the first row if none is selected.
    fn act(&self, key: char) -> KeyAction {
        let Some((_, row)) = self.shown.rows.get(self.table.selected().unwrap_or(0)) else {
            return KeyAction::Nothing;
        };
        let run = |words: &[&str]| KeyAction::Run(words.iter().map(|word| (*word).to_owned()).collect());
        let id = text(row, "id");
        match (LISTS[self.list].view, key) {
            ("agents" | "frameworks", 'w') => KeyAction::Why(id),
            ("tasks", 'w') => KeyAction::Why(text(row, "framework_id")),
            ("roles", 'w') => KeyAction::Why(format!("role:{}", text(row, "name"))),
            ("agents", 'l') => run(&["logs", "--tail=1000", &format!("--agent={id}")]),
            ("agents", 'd') => run(&["agents", "drain", &id]),
            ("tasks", 'l') => run(&["logs", "-f", &format!("id:={id}")]),
            ("tasks", 's') => run(&["exec", &id]),
            ("tasks", 'f') => run(&["files", &id]),
            ("frameworks", 'l') => run(&["logs", "-f", &format!("framework_id:={id}")]),
            _ => KeyAction::Nothing,
        }
    }

    pub(crate) fn draw(&mut self, frame: &mut Frame<'_>) {
        let [head, tabs, body, foot] = Layout::vertical([
            Constraint::Length(1),
            Constraint::Length(1),
            Constraint::Min(0),
            Constraint::Length(1),
        ])
        .areas(frame.area());
        frame.render_widget(Paragraph::new(self.headline()), head);
        frame.render_widget(Paragraph::new(self.tabs()), tabs);
        match &self.text {
            Some(text) => {
                frame.render_widget(Paragraph::new(text.as_str()).wrap(Wrap { trim: false }), body);
            }
            None => self.draw_list(frame, body),
        }
        let text = match (&*self.problem, self.shows_help, &self.text) {
            ("", _, Some(_)) => "press any key to return".to_owned(),
            ("", true, _) => KEYS.to_owned(),
            ("", false, _) => format!("by {}  ·  ? keys", LISTS[self.list].orders[self.order]),
            (problem, ..) => problem.to_owned(),
        };
        let text = Span::raw(text);
        let text = if self.problem.is_empty() { text.dim() } else { text.red() };
        frame.render_widget(Paragraph::new(text), foot);
    }

    fn tabs(&self) -> Line<'static> {
        let tab = |(n, list): (usize, &lists::List)| {
            let name = Span::raw(format!(" {} {} ", n + 1, list.view));
            if n == self.list { name.reversed() } else { name }
        };
        let mut names: Vec<Span<'static>> = LISTS.iter().enumerate().map(tab).collect();
        if self.is_editing_filter || !self.filter.is_empty() {
            let cursor = if self.is_editing_filter { "▏" } else { "" };
            names.push(Span::raw(format!("  /{}{cursor}", self.filter)).bold());
        }
        Line::from(names)
    }

    fn draw_list(&mut self, frame: &mut Frame<'_>, body: Rect) {
        let lists::Table { heads, rows: all } = &self.shown;
        let rows = all.iter().map(|(cells, _)| {
            let cells = cells.iter().map(String::as_str).map(|cell| {
                let is_bad = matches!(cell, "failed" | "lost" | "error" | "unreachable" | "disconnected");
                if is_bad { Cell::from(cell).red() } else { Cell::from(cell) }
            });
            Row::new(cells)
        });
        let width = |n: usize| {
            all.iter().map(|(cells, _)| &cells[n]).chain([&heads[n]]).map(|it| it.chars().count()).max()
        };
        let widths =
            (0..heads.len()).map(|n| Constraint::Max(width(n).unwrap_or(0).min(WIDTH_MAX) as u16 + 1));
        let heads =
            Row::new(heads.iter().map(String::as_str)).style(Style::new().add_modifier(Modifier::DIM));
        let table = Table::new(rows, widths).header(heads).row_highlight_style(Style::new().reversed());
        frame.render_stateful_widget(table, body, &mut self.table);
    }

    /// Returns the net change in the task count per second.
    fn growth(&self) -> f64 {
        match (self.tasks.front(), self.tasks.back()) {
            (Some((from, before)), Some((to, now))) if to > from => (now - before) / (to - from),
            _ => 0.0,
        }
    }

    fn headline(&self) -> String {
        let live = if self.problem.is_empty() { "▮live" } else { "▯not live" };
        let names = [or_empty(&self.summary.cluster), or_empty(&self.summary.leader), live.to_owned()];
        let mut parts = vec![names.into_iter().filter(|it| !it.is_empty()).collect::<Vec<_>>().join(" ")];
        for (name, &ResourceUsage { used, offered, total, .. }) in
            self.summary.resources.by_name().into_iter().take(2)
        {
            let percent = if total > 0.0 { 100.0 * used / total } else { 0.0 };
            parts.push(format!("{name} {} {percent:.0} %", filled(used, used + offered, total)));
        }
        parts.push(format!("tasks {}", number(self.summary.tasks as f64)));
        let growth = self.growth();
        if growth.abs() >= 0.1 {
            let sign = if growth > 0.0 { "+" } else { "" };
            parts.push(format!("{sign}{}/s", number((growth * 10.0).round() / 10.0)));
        }
        if self.failed_per_minute > 0.0 {
            parts.push(format!("failed {}/min", number(self.failed_per_minute)));
        }
        parts.join("  ")
    }
}

#[cfg(test)]
mod tests {
    use mesos_api::views::AgentRow;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;

    fn screen(view: &mut View) -> String {
        let mut terminal = Terminal::new(TestBackend::new(110, 6)).unwrap();
        terminal.draw(|frame| view.draw(frame)).unwrap();
        terminal.backend().to_string()
    }

    #[test]
    fn agents_are_drawn_with_bars_below_the_state_of_the_cluster() {
        let mut view = View::default();
        for (now, tasks) in [(10.0, 4290), (12.0, 4310)] {
            let (cluster, leader) = (Some("prod".to_owned()), Some("m2:5050".to_owned()));
            let mut summary = Summary { cluster, leader, tasks, ..Summary::default() };
            summary.resources.cpus =
                ResourceUsage { total: 4.0, used: 2.0, offered: 1.0, ..Default::default() };
            let row = r#"{"id":"S0","host":"a71","state":"active","tasks":31,"cpus":32,"cpus_used":16,"cpus_offered":8,
                "mem":128000,"mem_used":0,"attributes":{}}"#;
            let list = lists::Table::of(&lists::AGENTS, &[serde_json::from_str(row).unwrap()]);
            let seen = TopSnapshot { summary, list, failed_per_minute: 3.0 };
            view.take(Ok(seen), now);
        }
        let text = screen(&mut view);
        for wanted in [
            "prod m2:5050 ▮live  cpus █████▒▒▒░░ 50 %",
            "tasks 4,310  +10/s  failed 3/min",
            "a71",
            "█████▒▒▒░░  16/24/32",
            "░░░░░░░░░░  0/0/128 GB",
        ] {
            assert!(text.contains(wanted), "no `{wanted}` in\n{text}");
        }
        view.take(Err(anyhow::anyhow!("no master answered")), 13.0);
        let text = screen(&mut view);
        assert!(text.contains("▯not live"), "{text}");
        assert!(text.contains("no master answered"), "{text}");
    }

    #[test]
    fn keys_choose_lists_and_type_filters() {
        let mut view = View::default();
        for key in "2/state:q".chars().map(KeyCode::Char).chain([KeyCode::Enter, KeyCode::Char('o')]) {
            assert_eq!(view.press(key), KeyAction::Nothing);
        }
        assert_eq!((view.wanted(), view.is_editing_filter), ((1, 1, "state:q".to_owned()), false));
        assert_eq!(view.press(KeyCode::Char('q')), KeyAction::Quit);
    }

    #[test]
    fn keys_act_on_the_chosen_row() {
        let mut view = View::default();
        assert_eq!(view.press(KeyCode::Char('d')), KeyAction::Nothing, "there is no agent");
        view.shown = lists::Table::of(
            &lists::AGENTS,
            &["S0", "S1"].map(|id| AgentRow { id: id.into(), ..AgentRow::default() }),
        );
        view.table.select(Some(1));
        assert_eq!(view.press(KeyCode::Char('w')), KeyAction::Why("S1".to_owned()));
        let drain = ["agents", "drain", "S1"].map(str::to_owned).to_vec();
        assert_eq!(view.press(KeyCode::Char('d')), KeyAction::Run(drain));
        view.text = Some("S1 is used".to_owned());
        let text = screen(&mut view);
        assert!(text.contains("press any key to return"), "{text:?}");
        assert_eq!((view.press(KeyCode::Char('q')), view.text), (KeyAction::Nothing, None));
    }
}
