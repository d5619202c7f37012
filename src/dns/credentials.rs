//! A provider's settings, as people write them in an environment file or in `environment` of a Compose file.

use crate::Error;

/// A shorter value is no secret, and replacing it would garble a message.
const MIN_SECRET_BYTES: usize = 8;

/// Has no `Debug`, and errors name variables but never quote values.
pub(crate) struct Credentials(String);

impl Credentials {
    pub(crate) fn new(text: &str) -> Self {
        Self(text.trim_start_matches('\u{feff}').trim().to_owned())
    }

    pub(crate) fn text(&self) -> &str {
        &self.0
    }

    fn variables(&self) -> impl Iterator<Item = (String, &str)> {
        self.0.split(['\n', '\r']).filter_map(|line| {
            let entry = line.trim().trim_start_matches("export ").trim_start_matches(['-', ' ', '"', '\'']);
            let (name, rest) = entry.split_once(['=', ':'])?;
            // No value contains white space, so what follows any is a comment.
            let value = rest.split_whitespace().next()?.trim_matches(['"', '\'']);
            let is_unset = value.is_empty() || value == "#";
            (!is_unset).then(|| (name.trim().to_ascii_uppercase(), value))
        })
    }

    pub(crate) fn optional(&self, name: &str) -> Result<Option<String>, Error> {
        let mut values = self.variables().filter(|(key, _)| key == name).map(|(_, value)| value);
        let first = values.next();
        if values.any(|other| Some(other) != first) {
            return Err(Error(format!("{name} is set twice: keep one")));
        }
        Ok(first.map(str::to_owned))
    }

    pub(crate) fn get(&self, name: &str) -> Result<String, Error> {
        self.optional(name)?.ok_or_else(|| Error(format!("a line {name}=VALUE is missing")))
    }

    /// Removes secrets from an error, since a provider may quote the request.
    pub(crate) fn redact(&self, Error(mut message): Error) -> Error {
        for (name, value) in self.variables() {
            let is_secret =
                ["SECRET", "TOKEN", "API_KEY", "CONSUMER_KEY"].iter().any(|word| name.contains(word));
            if is_secret && value.len() >= MIN_SECRET_BYTES {
                message = message.replace(value, "(hidden)");
            }
        }
        Error(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_is_read_in_the_usual_spellings_and_hidden_in_errors() {
        for file in [
            "A_TOKEN=abc/def+g=",
            "A_TOKEN= # fill in\nA_TOKEN=abc/def+g=",
            "environment:\n  - \"A_TOKEN=abc/def+g=\"\n",
            "environment:\n  A_TOKEN: abc/def+g=\n",
            "\u{feff}export A_TOKEN='abc/def+g=' # ours\r\nB=1\r\n",
            "[default]\n# A_TOKEN=old\n a_token = \"abc/def+g=\"\n",
        ] {
            let credentials = Credentials::new(file);
            assert_eq!(credentials.get("A_TOKEN").unwrap(), "abc/def+g=", "{file}");
            assert_eq!(credentials.redact(Error::of("bad abc/def+g=")), Error::of("bad (hidden)"));
        }
        assert_eq!(Credentials::new("A=1\nA=2").get("A"), Err(Error::of("A is set twice: keep one")));
    }
}
