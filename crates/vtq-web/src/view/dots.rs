//! Draws dead letters as a grid of dots. Completed messages turn green, so the grid also shows progress.

use std::fmt::Write as _;

use maud::{Html, html};

use crate::words::count;

/// The maximum number of rows.
const ROWS: u64 = 20;

/// Draws `total` dead letters as dots: first the `done` ones, then those that `failed` again, then those that are still
/// dead.
pub(super) fn draw(total: u64, done: u64, failed: u64) -> Html {
    let columns: u64 = if total < 200 { 40 } else { 70 };
    let per = [1, 2, 5, 10, 20, 50, 100, 1_000, 10_000]
        .into_iter()
        .find(|per| total.div_ceil(per * columns) <= ROWS);
    let per = per.unwrap_or_else(|| total.div_ceil(columns * ROWS));
    let (all, done) = (total.div_ceil(per), done.min(total) / per);
    let failed = (done + failed.div_ceil(per)).min(all);
    let rows = all.div_ceil(columns);
    let parts = [("done", 0, done), ("again", done, failed), ("died", failed, all)];
    html! {
        div.field {
            svg width="100%" viewBox=(format!("0 0 {} {}", 8 * columns, 8 * rows)) role="img" aria-label=(format!("{} of {} completed", count(done * per), count(total))) {
                defs {
                    @for (name, ..) in parts {
                        pattern id=(format!("dot-{name}")) width="8" height="8" patternUnits="userSpaceOnUse" {
                            circle class=(name) cx="4" cy="4" r="2.8" {}
                        }
                    }
                }
                @for (name, from, to) in parts {
                    path d=(area(from, to, columns)) fill=(format!("url(#dot-{name})")) {}
                }
            }
            p { @if per == 1 { "Each dot is one message" } @else { "Each dot is " (count(per)) " messages" } ", oldest first" }
        }
    }
}

/// Returns the SVG path that covers the dots `from..to` of the grid.
fn area(from: u64, to: u64, columns: u64) -> String {
    let mut path = String::new();
    let mut at = from;
    while at < to {
        let (row, column) = (at / columns, at % columns);
        // Cover all full rows with one rectangle.
        let (width, height) = match (column, (to - at) / columns) {
            (0, rows @ 1..) => (columns, rows),
            _ => ((columns - column).min(to - at), 1),
        };
        let _ = write!(path, "M{} {}h{}v{}h-{}z", 8 * column, 8 * row, 8 * width, 8 * height, 8 * width);
        at += width * height;
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn area_has_full_rows_and_a_remainder() {
        assert_eq!(area(0, 0, 10), "");
        assert_eq!(area(0, 25, 10), "M0 0h80v16h-80zM0 16h40v8h-40z");
        assert_eq!(area(5, 12, 10), "M40 0h40v8h-40zM0 8h16v8h-16z");
    }
}
