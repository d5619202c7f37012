//! Terminal output: steps with their results, and progress while they run.

use std::cell::{Cell, RefCell};
use std::env;
use std::io::{self, IsTerminal as _, Write as _};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use quorate_base::{Clock, format_duration};

use crate::check::Violation;

const FRAMES: [char; 8] = ['⠋', '⠙', '⠹', '⠸', '⠴', '⠦', '⠧', '⠇'];
/// Redraw interval on a terminal.
const REDRAW: Duration = Duration::from_millis(100);
/// Interval between progress lines when output is not a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Standard output, as a terminal or as a file.
#[derive(Debug)]
pub struct Term {
    clock: Clock,
    live: bool,
    colour: bool,
}

/// The progress text of a running step.
#[derive(Clone, Debug, Default)]
pub struct Note(Rc<RefCell<String>>);

impl Note {
    /// Replaces what is shown beside the step.
    pub fn set(&self, text: impl Into<String>) {
        self.0.replace(text.into());
    }

    /// What is shown now.
    pub fn text(&self) -> String {
        self.0.borrow().clone()
    }
}

#[derive(Clone, Copy)]
enum Style {
    Bold,
    Dim,
    Good,
    Bad,
}

impl Term {
    /// The process's own standard output; colours and redrawing only on a terminal that has them.
    pub fn stdout() -> Self {
        let tty = io::stdout().is_terminal() && env::var_os("TERM").is_some_and(|term| term != "dumb");
        Self { clock: Clock::system(), live: tty, colour: tty && env::var_os("NO_COLOR").is_none() }
    }

    /// Prints a line.
    pub fn say(&self, text: &str) {
        put(&format!("{text}\n"));
    }

    /// Prints a section heading.
    pub fn heading(&self, text: &str) {
        self.say(&format!("\n{}", self.paint(Style::Bold, text)));
    }

    /// A line of detail below a step.
    pub fn detail(&self, text: &str) {
        self.say(&format!("    {}", self.paint(Style::Dim, text)));
    }

    /// Prints text verbatim, indented below a step.
    pub fn quote(&self, text: &str) {
        text.lines().for_each(|line| self.say(&format!("    {line}")));
    }

    /// A command as a user would type it.
    pub fn command(&self, text: &str) {
        self.say(&format!("  {} {}", self.paint(Style::Dim, "$"), self.paint(Style::Bold, text)));
    }

    /// Prints a success.
    pub fn tick(&self, text: &str) {
        self.say(&format!("  {} {text}", self.paint(Style::Good, "✔")));
    }

    /// Prints a failure.
    pub fn cross(&self, text: &str) {
        self.say(&format!("  {} {text}", self.paint(Style::Bad, "✘")));
    }

    /// Prints rows as aligned columns, indented below a step.
    pub fn table(&self, rows: &[Vec<String>]) {
        columns(rows).iter().for_each(|line| self.quote(line));
    }

    /// Prints each violation as a failure.
    pub fn violations(&self, violations: &[Violation]) {
        violations.iter().for_each(|violation| self.cross(&violation.to_string()));
    }

    /// Runs one step, showing its progress and then its result and duration. `work` returns a value and a summary.
    ///
    /// # Errors
    /// The error of `work`.
    pub async fn step<T>(
        &self,
        title: &str,
        work: impl AsyncFnOnce(Note) -> Result<(T, String)>,
    ) -> Result<T> {
        let note = Note::default();
        let started = self.clock.monotonic();
        let ended = {
            let work = work(note.clone());
            let mut work = std::pin::pin!(work);
            let frame = Cell::new(0_usize);
            loop {
                let pause = if self.live { REDRAW } else { PROGRESS_INTERVAL };
                tokio::select! {
                    biased;
                    ended = &mut work => break ended,
                    () = self.clock.sleep(pause) => {
                        frame.set(frame.get() + 1);
                        let elapsed = self.clock.monotonic().since(started);
                        self.alive(title, &note.text(), frame.get(), elapsed);
                    }
                }
            }
        };
        self.wipe();
        let took = self.paint(Style::Dim, &format!("({})", rounded(self.clock.monotonic().since(started))));
        match ended {
            Ok((value, summary)) => {
                self.tick(&format!("{title}{}{summary} {took}", if summary.is_empty() { "" } else { ": " }));
                Ok(value)
            }
            Err(error) => {
                self.cross(&format!("{title} {took}"));
                Err(error)
            }
        }
    }

    fn alive(&self, title: &str, note: &str, frame: usize, elapsed: Duration) {
        let note = if note.is_empty() { String::new() } else { format!(" · {note}") };
        if self.live {
            let sign = FRAMES.get(frame % FRAMES.len()).copied().unwrap_or(' ');
            let line = format!("  {sign} {title}{note} {}", rounded(elapsed));
            put(&format!("\r\x1b[2K{}", cut(&line)));
        } else {
            put(&format!("  … {title}{note} {}\n", rounded(elapsed)));
        }
    }

    fn wipe(&self) {
        if self.live {
            put("\r\x1b[2K");
        }
    }

    fn paint(&self, style: Style, text: &str) -> String {
        if !self.colour {
            return text.to_owned();
        }
        let code = match style {
            Style::Bold => "1",
            Style::Dim => "2",
            Style::Good => "32",
            Style::Bad => "31",
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }
}

/// Lines of columns, each as wide as its widest cell, two spaces between; the last column is not padded.
pub fn columns(rows: &[Vec<String>]) -> Vec<String> {
    let width = |column: usize| {
        rows.iter()
            .filter_map(|row| row.get(column))
            .map(|cell| cell.chars().count())
            .max()
            .unwrap_or_default()
    };
    let widths: Vec<usize> = (0..rows.iter().map(Vec::len).max().unwrap_or_default()).map(width).collect();
    let line = |row: &Vec<String>| {
        let padded = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
        padded.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

/// Truncates to one terminal line, so that it can be erased.
fn cut(line: &str) -> String {
    line.chars().take(100).collect()
}

/// Tenths of a second, and below one second milliseconds.
fn rounded(span: Duration) -> String {
    let unit = if span < Duration::from_secs(1) { 1 } else { 100 };
    let millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    format_duration(Duration::from_millis(millis / unit * unit))
}

fn put(text: &str) {
    let mut out = io::stdout().lock();
    // Ignore a closed pipe: the exit status still reports the result.
    drop(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_short() {
        assert_eq!(rounded(Duration::from_micros(4_321)), "4ms");
        assert_eq!(rounded(Duration::from_millis(12_345)), "12s300ms");
    }

    #[test]
    fn columns_line_up_by_characters() {
        let rows = [vec!["é".to_owned(), "x".to_owned()], vec!["long".to_owned(), "y".to_owned()]];
        assert_eq!(columns(&rows), ["é     x", "long  y"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_step_hands_out_what_its_work_made() {
        let term = Term { clock: Clock::system(), live: false, colour: false };
        let made = term
            .step("work", async |note| {
                note.set("half way");
                Clock::system().sleep(Duration::from_secs(3)).await;
                Ok((42, "done".to_owned()))
            })
            .await;
        assert_eq!(made.unwrap(), 42);
    }
}
