//! Terminal colors. Color never carries information that the text does not.

use clap::ValueEnum;

use super::terminal;

/// When output is colored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Color {
    /// On a terminal, unless NO_COLOR is set or TERM is dumb.
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// Whether text may be colored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Style(bool);

/// The semantic color of a string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Tint {
    #[default]
    None,
    /// Healthy: green.
    Good,
    /// In progress or degraded: yellow.
    Warn,
    /// Broken: red.
    Bad,
    /// Secondary: dim.
    Dim,
}

impl Style {
    /// Honors `--color`, `NO_COLOR` and `TERM=dumb`.
    pub(crate) fn new(color: Color, terminal: bool) -> Self {
        let set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        Self(match color {
            Color::Always => true,
            Color::Never => false,
            Color::Auto => terminal && !set("NO_COLOR") && !dumb(),
        })
    }

    /// Without colors.
    #[cfg(any(test, feature = "server"))]
    pub(crate) const fn plain() -> Self {
        Self(false)
    }

    /// Bold red.
    pub(crate) fn error(self, text: &str) -> String {
        self.wrap("1;31", text)
    }

    /// Success: green.
    pub(crate) fn good(self, text: &str) -> String {
        self.tint(Tint::Good, text)
    }

    pub(crate) fn dim(self, text: &str) -> String {
        self.tint(Tint::Dim, text)
    }

    pub(crate) fn tint(self, tint: Tint, text: &str) -> String {
        match tint {
            Tint::None => text.to_owned(),
            Tint::Good => self.wrap("32", text),
            Tint::Warn => self.wrap("33", text),
            Tint::Bad => self.wrap("31", text),
            Tint::Dim => self.wrap("2", text),
        }
    }

    /// Picks a color by number, to distinguish the log lines of different tasks.
    pub(crate) fn palette(self, number: u32, text: &str) -> String {
        const CODES: [&str; 6] = ["36", "33", "32", "35", "34", "31"];
        let code = CODES.get(number as usize % CODES.len()).copied().unwrap_or("0");
        self.wrap(code, text)
    }

    fn wrap(self, code: &str, text: &str) -> String {
        if self.0 { terminal::colored(code, text) } else { text.to_owned() }
    }
}

/// Whether the terminal can neither color nor move its cursor.
pub(crate) fn dumb() -> bool {
    std::env::var_os("TERM").is_some_and(|term| term == "dumb")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_overrides_terminal_detection() {
        assert_eq!(terminal::sanitize(&Style::new(Color::Always, false).good("✔")), "\x1b[32m✔\x1b[0m");
        assert_eq!(Style::new(Color::Never, true).error("x"), "x");
        assert_eq!(Style::new(Color::Auto, false).dim("x"), "x");
        assert_eq!(Style::plain().tint(Tint::Bad, "down"), "down");
    }
}
