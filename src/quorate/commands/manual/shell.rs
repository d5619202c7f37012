//! Finds the runs of `quorate` in a shell script, without expanding anything.

/// Stands for the output of `$(…)`, and the value of `${…}`.
const EXPANSION: &str = "$VALUE";

/// The words that run the rest of their command, each with its options that take a value, and its number of own operands.
const WRAPPERS: [(&str, &[&str], usize); 17] = [
    ("!", &[], 0),
    ("{", &[], 0),
    ("do", &[], 0),
    ("elif", &[], 0),
    ("else", &[], 0),
    ("env", &["-u"], 0),
    ("exec", &[], 0),
    ("if", &[], 0),
    ("nohup", &[], 0),
    ("sudo", &["-u", "-g"], 0),
    ("then", &[], 0),
    ("time", &[], 0),
    ("timeout", &["-s", "-k"], 1),
    ("until", &[], 0),
    ("watch", &["-n"], 0),
    ("while", &[], 0),
    ("xargs", &["-n", "-I", "-P"], 0),
];
const SSH_OPTIONS_WITH_VALUE: [&str; 8] = ["-F", "-J", "-L", "-R", "-i", "-l", "-o", "-p"];

#[derive(Debug)]
pub(super) struct Invocation {
    /// The line of the script on which it starts, counted from 0.
    pub(super) line: usize,
    /// The words after the program.
    pub(super) arguments: Vec<String>,
}

pub(super) fn invocations(script: &str) -> Vec<Invocation> {
    let mut lexer = Lexer { script, rest: script, here_document: None, commands: Vec::new() };
    lexer.list();
    lexer.commands.iter().flat_map(|(line, words)| of_command(*line, words)).collect()
}

fn of_command(line: usize, words: &[String]) -> Vec<Invocation> {
    let [first, rest @ ..] = words else { return Vec::new() };
    let of_script = |script: &str| {
        let inner = invocations(script).into_iter();
        inner.map(|invocation| Invocation { line: line + invocation.line, ..invocation }).collect()
    };
    match (first.rsplit('/').next().unwrap_or(first), rest) {
        _ if first.contains('=') => of_command(line, rest),
        ("quorate", _) => vec![Invocation { line, arguments: rest.to_vec() }],
        // The other machine's shell reads the words again.
        ("ssh", _) => of_script(&operands(rest, &SSH_OPTIONS_WITH_VALUE, 1).join(" ")),
        ("sh" | "bash", [option, script, ..]) if option == "-c" => of_script(script),
        (program, _) => match WRAPPERS.iter().find(|(name, ..)| *name == program) {
            Some((_, options, own)) => of_command(line, operands(rest, options, *own)),
            None => Vec::new(),
        },
    }
}

/// The words after a program's options and its `own` operands.
fn operands<'a>(words: &'a [String], options_with_value: &[&str], own: usize) -> &'a [String] {
    match words {
        [option, _, rest @ ..] if options_with_value.contains(&option.as_str()) => {
            operands(rest, options_with_value, own)
        }
        [option, rest @ ..] if option.starts_with('-') => operands(rest, options_with_value, own),
        [_, rest @ ..] if own > 0 => operands(rest, options_with_value, own - 1),
        _ => words,
    }
}

struct Lexer<'a> {
    script: &'a str,
    rest: &'a str,
    /// The delimiter of a here document that starts on the next line.
    here_document: Option<String>,
    /// The words of each simple command, with its line.
    commands: Vec<(usize, Vec<String>)>,
}

impl<'a> Lexer<'a> {
    fn eat(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn next_char(&mut self) -> Option<char> {
        let next = self.rest.chars().next()?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    /// Consumes the text up to and including `end`, and returns what comes before that.
    fn through(&mut self, end: &str) -> &'a str {
        let (text, rest) = self.rest.split_once(end).unwrap_or((self.rest, ""));
        self.rest = rest;
        text
    }

    fn skip_blanks(&mut self) {
        while self.eat(" ") || self.eat("\t") || self.eat("\\\n") {}
    }

    /// Reads commands up to a closing parenthesis, or the end.
    fn list(&mut self) {
        loop {
            self.command();
            match self.next_char() {
                None | Some(')') => return,
                Some('(') => self.list(),
                Some('\n') => self.skip_here_document(),
                Some(_) => {}
            }
        }
    }

    fn skip_here_document(&mut self) {
        let Some(delimiter) = self.here_document.take() else { return };
        while !self.rest.is_empty() && self.through("\n").trim() != delimiter {}
    }

    /// Reads one simple command, up to its operator.
    fn command(&mut self) {
        self.skip_blanks();
        let line = self.script[..self.script.len() - self.rest.len()].matches('\n').count();
        let mut words = Vec::new();
        while !self.rest.is_empty() && !self.rest.starts_with(['\n', ';', '|', '&', '(', ')']) {
            if self.rest.starts_with('#') {
                self.rest = self.rest.trim_start_matches(|c| c != '\n');
            } else if self.eat("<(") {
                self.list();
                words.push(EXPANSION.to_owned());
            } else if !self.skip_redirection() {
                words.push(self.word());
            }
            self.skip_blanks();
        }
        self.commands.push((line, words));
    }

    fn skip_redirection(&mut self) -> bool {
        let from_operator = self.rest.strip_prefix(['1', '2']).unwrap_or(self.rest);
        if !from_operator.starts_with(['<', '>']) || self.placeholder().is_some() {
            return false;
        }
        let starts_here_document = from_operator.starts_with("<<") && !from_operator.starts_with("<<<");
        self.rest = from_operator.trim_start_matches(['<', '>', '&', '-']);
        self.skip_blanks();
        let target = self.word();
        if starts_here_document {
            self.here_document = Some(target);
        }
        true
    }

    /// The `<name>` that comes next, which the reader is to replace.
    fn placeholder(&self) -> Option<&'a str> {
        let (name, _) = self.rest.strip_prefix('<')?.split_once('>')?;
        let is_name = !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "-_".contains(c));
        is_name.then(|| &self.rest[..name.len() + 2])
    }

    fn word(&mut self) -> String {
        let mut word = String::new();
        let mut is_quoted = false;
        loop {
            let is_at_end =
                !is_quoted && self.rest.starts_with([' ', '\t', '\n', ';', '|', '&', '(', ')', '<', '>']);
            if let Some(placeholder) = self.placeholder() {
                self.eat(placeholder);
                word += placeholder;
            } else if self.skip_expansion() {
                word += EXPANSION;
            } else if is_at_end {
                return word;
            } else {
                match self.next_char() {
                    None => return word,
                    Some('"') => is_quoted = !is_quoted,
                    Some('\'') if !is_quoted => word += self.through("'"),
                    Some('\\') => word.extend(self.next_char().filter(|escaped| *escaped != '\n')),
                    Some(other) => word.push(other),
                }
            }
        }
    }

    fn skip_expansion(&mut self) -> bool {
        if self.eat("$(") {
            self.list();
        } else if self.eat("${{") {
            // An expression of a CI workflow.
            self.through("}}");
        } else if self.eat("${") {
            self.through("}");
        } else {
            return false;
        }
        true
    }
}

#[test]
fn quorate_is_found_wherever_a_shell_would_run_it() {
    let script = r#"sudo -u ops A=/b /usr/bin/quorate one 'a b' >out 2>&1 # quorate comment
export TOKEN="$(quorate two -q | tr a b)"
ssh -p 22 root@m1 'sudo quorate three' && ssh m1 systemctl restart quorate
cat > file <<'EOF'
quorate text
EOF
for name in a b; do quorate four "$name" \
  --flag=${{ secrets.KEY }} <name> < in; done
"#;
    let found =
        Vec::from_iter(invocations(script).into_iter().map(|one| (one.line, one.arguments.join(","))));
    let expected = [(0, "one,a b"), (1, "two,-q"), (2, "three"), (6, "four,$name,--flag=$VALUE,<name>")];
    assert_eq!(found, expected.map(|(line, arguments)| (line, arguments.to_owned())));
}
