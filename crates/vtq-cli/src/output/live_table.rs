//! A table that is redrawn in place on the terminal.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::clean::clean_lines;
use super::layout::Layout;
use super::stdio::print_raw;
use super::table::Table;

/// Redraws tables in place on a terminal, and prints them in sequence otherwise.
#[derive(Debug)]
pub(crate) struct LiveTable {
    layout: Layout,
    is_coloured: bool,
    /// `None` if standard output is not a terminal.
    area: Option<ProgressBar>,
}

impl LiveTable {
    pub(super) fn start(is_in_place: bool, layout: Layout, is_coloured: bool) -> Self {
        let area = is_in_place.then(|| {
            let area = ProgressBar::with_draw_target(None, ProgressDrawTarget::stdout());
            area.set_style(ProgressStyle::with_template("{msg}").expect("the template is well-formed"));
            area
        });
        Self { layout, is_coloured, area }
    }

    /// Tells whether tables are redrawn in place, with remarks below them.
    pub(crate) fn is_in_place(&self) -> bool {
        self.area.is_some()
    }

    /// Replaces the previous table, and shows a remark below it.
    pub(crate) fn show(&self, table: Table, remark: &str) -> anyhow::Result<()> {
        // The terminal may have been resized.
        let layout = match self.layout {
            Layout::Wide { .. } => Layout::wide(),
            _ => Layout::of_stdout(),
        };
        let text = table.render(layout, self.is_coloured);
        match &self.area {
            Some(area) => {
                area.set_message(format!("{text}\n{}", clean_lines(remark)));
                Ok(())
            }
            None => print_raw(&format!("{text}\n\n")),
        }
    }
}

/// Leaves the last table on the screen.
impl Drop for LiveTable {
    fn drop(&mut self) {
        if let Some(area) = &self.area {
            area.abandon();
        }
    }
}
