//! Commands written as one string.

use super::{Outcome, Resolver};
use crate::document::{Node, Value};
use crate::grammar::{Key, Type};

impl Resolver<'_> {
    /// Splits before substituting, so that the value of a variable never adds or removes an argument.
    pub(super) fn command(&mut self, node: &mut Node, path: &str, key: &Key) -> Outcome {
        if let Some(line) = node.as_str() {
            node.value =
                Value::List(split(line)?.into_iter().map(|word| Node::string(word, node.at)).collect());
        }
        if let ("exec", Value::List(words)) = (key.name, &mut node.value) {
            expand_test_prefix(words);
        }
        self.list(node, path, |this, word, path| this.value(word, path, &Type::Scalar, key))
    }
}

/// Replaces the `CMD` or `CMD-SHELL` that starts a Docker health check.
fn expand_test_prefix(words: &mut Vec<Node>) {
    let (prefix, at): (&[&str], _) = match &words[..] {
        [first, _, ..] if first.as_str() == Some("CMD") => (&[], first.at),
        [first, _] if first.as_str() == Some("CMD-SHELL") => (&["/bin/sh", "-c"], first.at),
        _ => return,
    };
    words.splice(..1, prefix.iter().map(|word| Node::string(*word, at)));
}

/// Gives a string `command` the meaning it has in Compose, where it is passed to the image's entrypoint.
///
/// Images such as postgres do not start without their entrypoint. Next to `args`, `command` can only be the program.
pub(super) fn keep_entrypoint(container: &mut Node) {
    if container.get("image").is_some()
        && container.field("runtime").as_str().is_none_or(|runtime| runtime == "docker")
        && container.get("args").is_none()
        && let Some(command) = container.get_mut("command")
    {
        command.key = "args".to_owned();
    }
}

/// Splits a line into words with POSIX quoting. As in Compose, `#` is an ordinary character and no shell runs.
///
/// A `${…}` stays in one word. Unquoted shell operators are refused, since they would silently not work.
fn split(line: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word = None::<String>;
    let mut quote = None;
    let mut braces = 0_usize;
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (None | Some('"'), '\\') => match chars.next().ok_or("the command ends with a backslash")? {
                '\n' => {}
                next if quote.is_some() && !"\"\\$`".contains(next) => {
                    word.get_or_insert_default().extend([c, next])
                }
                next => word.get_or_insert_default().push(next),
            },
            (Some(_), _) => word.get_or_insert_default().push(c),
            (None, '"' | '\'') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, ' ' | '\t' | '\r' | '\n') if braces == 0 => words.extend(word.take()),
            (None, ';' | '&' | '|' | '<' | '>' | '(' | ')' | '`') if braces == 0 => {
                return Err(format!(
                    "{c:?} needs a shell: write [sh, -c, \"…\"], or quote it to pass it literally"
                ));
            }
            (None, _) => {
                let word = word.get_or_insert_default();
                braces += usize::from(c == '{' && (braces > 0 || word.ends_with('$')));
                braces = braces.saturating_sub(usize::from(c == '}'));
                word.push(c);
            }
        }
    }
    if let Some(open) = quote.or((braces > 0).then_some('}')) {
        return Err(format!("missing closing {open}"));
    }
    words.extend(word);
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_with_shell_quoting() {
        let table: [(&str, &[&str]); 6] = [
            (" sleep \t10\n", &["sleep", "10"]),
            (r#"sh -c 'a | "b" \'"#, &["sh", "-c", r#"a | "b" \"#]),
            (r#"a\ b "" c"d e"f "\"\n""#, &["a b", "", "cd ef", r#""\n"#]),
            ("a \\\n b #c", &["a", "b", "#c"]),
            ("echo ${A:-x y} {z }", &["echo", "${A:-x y}", "{z", "}"]),
            ("", &[]),
        ];
        for (line, words) in table {
            assert_eq!(split(line).unwrap(), words, "{line}");
        }
        for line in ["a && b", "a > b", "a; b", "echo $(id)", "a 'b", "a\\", "a ${b c"] {
            assert!(split(line).is_err(), "{line}");
        }
    }
}
