//! A terminal UI with a table of nodes and key bindings for injecting faults.

use std::error::Error;
use std::time::Duration;

use ratatui::crossterm::event::{self, Event, KeyCode, KeyModifiers};
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Modifier, Style};
use ratatui::widgets::{Block, Cell, Paragraph, Row, Table};
use ratatui::{DefaultTerminal, Frame};
use serde::de::DeserializeOwned;

use super::cluster::{NodeHandle, ProcessCluster};

const KEY_HELP: &str = "up/down: select a node · k: kill/restart · p: pause/resume
c: isolate/reconnect · q: quit · t: ";

/// A function that returns the cells of a node's row.
type RowCellsFn<K> = dyn Fn(&ProcessCluster<K>, &NodeHandle<K>) -> Vec<Cell<'static>>;

/// The contents of the table, which has one row per node.
pub struct View<'a, K> {
    /// A function that returns the table's title.
    pub title: &'a dyn Fn(&ProcessCluster<K>) -> String,
    pub columns: Vec<String>,
    pub cells: &'a RowCellsFn<K>,
    /// The help text for the `t` key, which writes a line to the selected node's stdin.
    pub send_key_help: &'a str,
}

pub async fn run_tui<K: DeserializeOwned + Send + 'static>(
    cluster: &mut ProcessCluster<K>,
    view: View<'_, K>,
) -> Result<(), Box<dyn Error>> {
    let result = event_loop(&mut ratatui::init(), cluster, &view).await;
    ratatui::restore();
    result
}

async fn event_loop<K: DeserializeOwned + Send + 'static>(
    terminal: &mut DefaultTerminal,
    cluster: &mut ProcessCluster<K>,
    view: &View<'_, K>,
) -> Result<(), Box<dyn Error>> {
    let (mut selected, mut sent_count) = (0, 0);
    loop {
        terminal.draw(|frame| draw(frame, cluster, view, selected))?;
        cluster.recv_status(Duration::from_millis(50)).await;
        if !event::poll(Duration::ZERO)? {
            continue;
        }
        let Event::Key(key) = event::read()? else {
            continue;
        };
        if key.modifiers.contains(KeyModifiers::CONTROL) {
            return Ok(());
        }
        let last = cluster.nodes().len() - 1;
        match key.code {
            KeyCode::Char('q') | KeyCode::Esc => return Ok(()),
            KeyCode::Up => selected = selected.checked_sub(1).unwrap_or(last),
            KeyCode::Down => selected = if selected == last { 0 } else { selected + 1 },
            KeyCode::Char('t') => {
                sent_count += 1;
                cluster
                    .send_line(selected, &format!("message {sent_count}"))
                    .await?;
            }
            KeyCode::Char(key) => cluster.toggle_fault(selected, key).await?,
            _ => {}
        }
    }
}

fn draw<K>(frame: &mut Frame<'_>, cluster: &ProcessCluster<K>, view: &View<'_, K>, selected: usize)
where
    K: DeserializeOwned + Send + 'static,
{
    let [table, keys] =
        Layout::vertical([Constraint::Min(0), Constraint::Length(2)]).areas(frame.area());
    let header = Row::new([String::new()].into_iter().chain(view.columns.clone()));
    let rows = cluster.nodes().iter().enumerate().map(|(index, handle)| {
        let name = Cell::new(format!("{}\n{}", handle.name, handle.fault_label()));
        let cells = (view.cells)(cluster, handle);
        let row = Row::new([name].into_iter().chain(cells)).height(3);
        match index == selected {
            true => row.style(Style::new().add_modifier(Modifier::REVERSED)),
            false => row,
        }
    });
    let widths = vec![Constraint::Fill(1); view.columns.len() + 1];
    let header = header.style(Style::new().add_modifier(Modifier::BOLD));
    let block = Block::bordered().title((view.title)(cluster));
    frame.render_widget(Table::new(rows, widths).header(header).block(block), table);
    frame.render_widget(
        Paragraph::new(format!("{KEY_HELP}{}", view.send_key_help)),
        keys,
    );
}
