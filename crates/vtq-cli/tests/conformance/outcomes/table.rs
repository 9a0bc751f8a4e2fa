//! Reads the table from the manual.

use super::job::Ending;

const PAGE: &str = include_str!("../../../../../docs/manual/handlers.md");
const HEADER: &str = "| The handler | Not cancelled | A timeout | A shutdown | A cancel | A lost lease |";

/// The label of each row, how its handler ends, and whether that watches for a cancellation.
const ROWS: [(&str, Ending, &[bool]); 7] = [
    ("Succeeds", Ending::Success, &[false]),
    ("Succeeds after it has seen the cancellation", Ending::Success, &[true]),
    ("Defers the job", Ending::Deferral, &[false]),
    ("Defers the job after it has seen the cancellation", Ending::Deferral, &[true]),
    ("Fails", Ending::Error, &[false, true]),
    ("Fails, and chooses the delay", Ending::Delay, &[false, true]),
    ("Crashes", Ending::Crash, &[true]),
];

/// What happens while the handler runs, in the order of the columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meanwhile {
    Nothing,
    Timeout,
    Shutdown,
    Cancel,
    LostLease,
}

impl Meanwhile {
    /// The shutdown comes last, because one worker runs all columns.
    pub(super) const ALL: [Self; 5] =
        [Self::Nothing, Self::Timeout, Self::Cancel, Self::LostLease, Self::Shutdown];
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Cell {
    pub(super) ending: Ending,
    /// Whether the handler watches for a cancellation.
    pub(super) watches: bool,
    pub(super) meanwhile: Meanwhile,
    pub(super) result: &'static str,
}

/// Returns the cells of a column that are not empty. Those whose handlers watch for a cancellation come last.
pub(super) fn column(meanwhile: Meanwhile) -> impl Iterator<Item = Cell> {
    let lines = PAGE.lines().skip_while(|line| *line != HEADER).skip(2).take_while(|line| !line.is_empty());
    let rows: Vec<Vec<&str>> = lines.map(|line| line.split('|').skip(1).map(str::trim).collect()).collect();
    assert_eq!(rows.iter().map(|row| row[0]).collect::<Vec<_>>(), ROWS.map(|(label, ..)| label));

    let mut cells = Vec::new();
    for (row, (_, ending, variants)) in rows.iter().zip(ROWS) {
        let result = row[1 + meanwhile as usize];
        cells.extend(variants.iter().map(|&watches| Cell { ending, watches, meanwhile, result }));
    }
    cells.sort_by_key(|cell| cell.watches);
    cells.into_iter().filter(|cell| !cell.result.is_empty())
}
