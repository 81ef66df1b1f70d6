//! The screen of `mesos top`, and what its keys do.

use std::collections::VecDeque;

use crossterm::event::KeyCode;
use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Modifier, Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Cell, Paragraph, Row, Table, TableState, Wrap};
use serde_json::Value;

use super::lists::{LISTS, amount, filled};
use super::{Seen, Wanted};
use crate::commands::look::lists::{Object, float, joined, text};
use crate::output::number;

/// Over how many looks the rate of tasks is an average.
const RATED: usize = 10;

const KEYS: &str = "1-4 lists  / filter  o order  w why  l log  s shell  f files  d drain  q quit";

/// What a key does outside of the screen.
#[derive(Debug, PartialEq)]
pub(super) enum Pressed {
    Nothing,
    Quit,
    /// Explain why this one gets nothing.
    Why(String),
    /// Run a command of this program.
    Run(Vec<String>),
}

#[derive(Default)]
pub(super) struct View {
    list: usize,
    order: usize,
    filter: String,
    types: bool,
    helps: bool,
    table: TableState,
    summary: Object,
    rows: Vec<Object>,
    failed_per_minute: f64,
    /// The number of tasks at the last looks, with their times.
    tasks: VecDeque<(f64, f64)>,
    problem: String,
    /// Shown instead of the list until the next key.
    pub(super) text: Option<String>,
}

impl View {
    /// The first screen. The words are a filter, perhaps after the name of a list.
    pub(super) fn of(words: &[String]) -> View {
        let list = LISTS.iter().position(|list| words.first().is_some_and(|word| word == list.view));
        let filter: Vec<_> = words.iter().skip(usize::from(list.is_some())).map(String::as_str).collect();
        View { list: list.unwrap_or(0), filter: joined(&filter), ..View::default() }
    }

    pub(super) fn wanted(&self) -> Wanted {
        (self.list, self.order, self.filter.clone())
    }

    pub(super) fn take(&mut self, answer: Result<Seen, String>, now: f64) {
        match answer {
            Ok(Seen { summary, rows, failed_per_minute }) => {
                self.tasks.push_back((now, float(&summary, "tasks")));
                if self.tasks.len() > RATED {
                    self.tasks.pop_front();
                }
                (self.summary, self.rows, self.failed_per_minute) = (summary, rows, failed_per_minute);
                self.problem.clear();
            }
            Err(problem) => self.problem = problem,
        }
    }

    pub(super) fn press(&mut self, key: KeyCode) -> Pressed {
        if self.types {
            match key {
                KeyCode::Enter => self.types = false,
                KeyCode::Esc => (self.types, self.filter) = (false, String::new()),
                KeyCode::Backspace => drop(self.filter.pop()),
                KeyCode::Char(c) => self.filter.push(c),
                _ => {}
            }
            return Pressed::Nothing;
        }
        if self.text.take().is_some() {
            return Pressed::Nothing;
        }
        self.helps = key == KeyCode::Char('?') && !self.helps;
        match key {
            KeyCode::Char('q') => return Pressed::Quit,
            KeyCode::Char(digit @ '1'..='4') => {
                self.list = digit as usize - '1' as usize;
                (self.order, self.filter, self.rows) = (0, String::new(), Vec::new());
                self.table = TableState::default();
            }
            KeyCode::Char('/') => self.types = true,
            KeyCode::Char('o') => self.order = (self.order + 1) % LISTS[self.list].orders.len(),
            KeyCode::Char('j') | KeyCode::Down => self.table.select_next(),
            KeyCode::Char('k') | KeyCode::Up => self.table.select_previous(),
            KeyCode::Char(key @ ('w' | 'l' | 's' | 'f' | 'd')) => return self.act(key),
            KeyCode::Esc => self.filter.clear(),
            _ => {}
        }
        Pressed::Nothing
    }

    /// What a key does with the chosen row; with the first one if none is chosen.
    fn act(&self, key: char) -> Pressed {
        let Some(row) = self.rows.get(self.table.selected().unwrap_or(0)) else { return Pressed::Nothing };
        let (id, name) = (text(row, "id"), text(row, "name"));
        let run = |words: &[&str]| Pressed::Run(words.iter().map(|word| (*word).to_owned()).collect());
        match (LISTS[self.list].view, key) {
            ("agents" | "frameworks", 'w') => Pressed::Why(id),
            ("tasks", 'w') => Pressed::Why(text(row, "framework_id")),
            ("roles", 'w') => Pressed::Why(format!("role:{name}")),
            ("agents", 'l') => run(&["logs", "--tail=1000", &format!("--agent={id}")]),
            ("agents", 'd') => run(&["agents", "drain", &id]),
            ("tasks", 'l') => run(&["logs", "-f", &format!("id:={id}")]),
            ("tasks", 's') => run(&["exec", &id]),
            ("tasks", 'f') => run(&["files", &id]),
            ("frameworks", 'l') => run(&["logs", "-f", &format!("framework_id:={id}")]),
            _ => Pressed::Nothing,
        }
    }

    pub(super) fn draw(&mut self, frame: &mut Frame<'_>) {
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
        let text = match (&*self.problem, self.helps, &self.text) {
            ("", _, Some(_)) => "any key goes back".to_owned(),
            ("", true, _) => KEYS.to_owned(),
            ("", false, _) => format!("by {}  ·  ? keys", LISTS[self.list].orders[self.order]),
            (problem, ..) => problem.to_owned(),
        };
        let text = Span::raw(text);
        let text = if self.problem.is_empty() { text.dim() } else { text.red() };
        frame.render_widget(Paragraph::new(text), foot);
    }

    fn tabs(&self) -> Line<'static> {
        let tab = |(n, list): (usize, &super::lists::List)| {
            let name = Span::raw(format!(" {} {} ", n + 1, list.view));
            if n == self.list { name.reversed() } else { name }
        };
        let mut names: Vec<Span<'static>> = LISTS.iter().enumerate().map(tab).collect();
        if self.types || !self.filter.is_empty() {
            let cursor = if self.types { "▏" } else { "" };
            names.push(Span::raw(format!("  /{}{cursor}", self.filter)).bold());
        }
        Line::from(names)
    }

    fn draw_list(&mut self, frame: &mut Frame<'_>, body: Rect) {
        let list = &LISTS[self.list];
        let rows = self.rows.iter().map(|row| {
            let cells = (list.cells)(row).into_iter().map(|cell| {
                let is_bad = matches!(&*cell, "failed" | "lost" | "error" | "unreachable" | "disconnected");
                if is_bad { Cell::from(cell).red() } else { Cell::from(cell) }
            });
            Row::new(cells)
        });
        let widths = list.widths.iter().map(|width| Constraint::Max(*width));
        let heads = Row::new(list.heads.iter().copied()).style(Style::new().add_modifier(Modifier::DIM));
        let table = Table::new(rows, widths).header(heads).row_highlight_style(Style::new().reversed());
        frame.render_stateful_widget(table, body, &mut self.table);
    }

    /// How many tasks there are more each second.
    fn growth(&self) -> f64 {
        match (self.tasks.front(), self.tasks.back()) {
            (Some((from, before)), Some((to, now))) if to > from => (now - before) / (to - from),
            _ => 0.0,
        }
    }

    fn headline(&self) -> String {
        let live = if self.problem.is_empty() { "▮live" } else { "▯not live" };
        let names = [text(&self.summary, "cluster"), text(&self.summary, "leader"), live.to_owned()];
        let mut parts = vec![names.into_iter().filter(|it| !it.is_empty()).collect::<Vec<_>>().join(" ")];
        for name in ["cpus", "mem"] {
            let resource = self.summary.get("resources").map_or(&Value::Null, |it| &it[name]);
            let [used, offered, total] =
                ["used", "offered", "total"].map(|field| resource[field].as_f64().unwrap_or_default());
            let percent = if total > 0.0 { 100.0 * used / total } else { 0.0 };
            parts.push(format!("{name} {} {percent:.0} %", filled(used, used + offered, total)));
        }
        parts.push(format!("tasks {}", amount(&self.summary, "tasks")));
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
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::*;

    fn json(text: &str) -> Object {
        serde_json::from_str(text).unwrap()
    }

    fn screen(view: &mut View) -> String {
        let mut terminal = Terminal::new(TestBackend::new(110, 6)).unwrap();
        terminal.draw(|frame| view.draw(frame)).unwrap();
        terminal.backend().to_string()
    }

    #[test]
    fn agents_are_drawn_with_bars_below_the_state_of_the_cluster() {
        let mut view = View::default();
        for (now, tasks) in [(10.0, 4290), (12.0, 4310)] {
            let summary = format!(
                r#"{{"cluster":"prod","leader":"m2:5050","tasks":{tasks},"resources":{{"cpus":{{"total":4,"used":2,"offered":1}}}}}}"#
            );
            let row = r#"{"host":"a71","state":"active","tasks":31,"cpus":32,"cpus_used":16,"cpus_offered":8,"mem":128000,"mem_used":0}"#;
            let seen = Seen { summary: json(&summary), rows: vec![json(row)], failed_per_minute: 3.0 };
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
        view.take(Err("no master answered".to_owned()), 13.0);
        let text = screen(&mut view);
        assert!(text.contains("▯not live") && text.contains("no master answered"), "{text}");
    }

    #[test]
    fn keys_choose_lists_and_type_filters() {
        let mut view = View::default();
        for key in "2/state:q".chars().map(KeyCode::Char).chain([KeyCode::Enter, KeyCode::Char('o')]) {
            assert_eq!(view.press(key), Pressed::Nothing);
        }
        assert_eq!((view.wanted(), view.types), ((1, 1, "state:q".to_owned()), false));
        assert_eq!(view.press(KeyCode::Char('q')), Pressed::Quit);
    }

    #[test]
    fn keys_act_on_the_chosen_row() {
        let mut view = View::default();
        assert_eq!(view.press(KeyCode::Char('d')), Pressed::Nothing, "there is no agent");
        view.rows = vec![json(r#"{"id":"S0"}"#), json(r#"{"id":"S1"}"#)];
        view.table.select(Some(1));
        assert_eq!(view.press(KeyCode::Char('w')), Pressed::Why("S1".to_owned()));
        let drain = ["agents", "drain", "S1"].map(str::to_owned).to_vec();
        assert_eq!(view.press(KeyCode::Char('d')), Pressed::Run(drain));
        view.text = Some("S1 is used".to_owned());
        assert!(screen(&mut view).contains("any key goes back"));
        assert_eq!((view.press(KeyCode::Char('q')), view.text), (Pressed::Nothing, None));
    }
}
