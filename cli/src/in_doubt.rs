//! `greenroom in-doubt`.

use anyhow::{Result, ensure};
use greenroom::unstable::admin::{InDoubtWork, Listing};

use crate::client::Connection;
use crate::output::{Output, printable};

pub(crate) async fn run(connection: &Connection, output: &Output) -> Result<()> {
    let list: Listing<InDoubtWork> = connection.client()?.get(&["in-doubt"]).await?;

    // An operator takes an empty list to mean that the recovery is over.
    let is_complete = list.warnings.is_empty();
    if is_complete || !list.items.is_empty() {
        output.print(&list, || describe_all(&list.items))?;
    }

    ensure!(
        is_complete,
        "more work may be in doubt: {}; repeat the command",
        list.warnings.join("; ")
    );
    Ok(())
}

fn describe_all(items: &[InDoubtWork]) -> String {
    if items.is_empty() {
        return "nothing is in doubt".to_owned();
    }

    let paragraphs: Vec<_> = items.iter().map(describe).collect();
    paragraphs.join("\n\n")
}

fn describe(work: &InDoubtWork) -> String {
    let title = format!("{} {}", work.kind, work.id);
    let mut lines = vec![title.trim_end().to_owned()];

    if !work.details.is_empty() {
        lines.push(format!("  {}", work.details));
    }
    let keys = work.idempotency_keys.iter();
    lines.extend(keys.map(|key| format!("  key {key}")));
    lines.extend(work.commands.iter().map(|command| format!("  {command}")));

    let lines: Vec<_> = lines.iter().map(|line| printable(line)).collect();
    lines.join("\n")
}
