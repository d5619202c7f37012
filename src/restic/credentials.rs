//! Reads the values of the secrets, as people write them.

use crate::Error;

const ACCESS_KEY: &str = "AWS_ACCESS_KEY_ID";
const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";

fn text<'a>(value: &'a [u8], what: &str) -> Result<&'a str, Error> {
    let text = str::from_utf8(value).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| Error::other(format!("the secret with the {what} is not UTF-8 text")))?;
    Ok(text.trim_start_matches('\u{feff}').trim())
}

/// Surrounding white space does not count, as in a password file of restic.
pub(crate) fn password(value: &[u8]) -> Result<String, Error> {
    match text(value, "password")? {
        "" => Err(Error::other("the secret with the password is empty")),
        password => Ok(password.to_owned()),
    }
}

/// The variables in an environment file, or in an AWS credentials file with one profile.
///
/// Both keys are required. With them, restic's S3 library never goes on to ask a cloud's metadata service.
pub(crate) fn variables(value: &[u8]) -> Result<Vec<(&'static str, String)>, Error> {
    let lines = text(value, "credentials")?.split(['\n', '\r']).map(str::trim);
    let settings: Vec<(&str, &str)> =
        lines.filter_map(|line| line.trim_start_matches("export ").split_once('=')).collect();
    let mut variables = Vec::new();
    for name in [ACCESS_KEY, SECRET_KEY, SESSION_TOKEN] {
        let matching = settings.iter().filter(|(key, _)| key.trim().eq_ignore_ascii_case(name));
        // No key contains white space, so what follows any is a comment.
        let words = matching.filter_map(|(_, value)| value.split_whitespace().next());
        let mut values: Vec<&str> =
            words.map(|word| word.trim_matches(['"', '\''])).filter(|word| !word.is_empty()).collect();
        values.dedup();
        match values[..] {
            [value] => variables.push((name, value.to_owned())),
            [] if name == SESSION_TOKEN => {}
            [] => {
                return Err(Error::other(format!(
                    "the secret with the credentials lacks a line {name}=VALUE"
                )));
            }
            _ => {
                return Err(Error::other(format!(
                    "the secret with the credentials sets {name} twice: keep one"
                )));
            }
        }
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_in_the_usual_spellings() {
        for file in [
            "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=a/b+c=",
            "\u{feff}export AWS_ACCESS_KEY_ID='id' # ours\r\n\r\nexport AWS_SECRET_ACCESS_KEY=\"a/b+c=\"\r\n",
            "[default]\n# AWS_ACCESS_KEY_ID=old\naws_access_key_id = id\naws_secret_access_key = a/b+c=\n",
        ] {
            let expected = [(ACCESS_KEY, "id".to_owned()), (SECRET_KEY, "a/b+c=".to_owned())];
            assert_eq!(variables(file.as_bytes()).unwrap(), expected, "{file}");
        }
    }

    #[test]
    fn incomplete_or_ambiguous_credentials_are_refused_without_showing_them() {
        for (file, problem) in [
            ("id:hunter2", "lacks a line AWS_ACCESS_KEY_ID"),
            ("AWS_ACCESS_KEY_ID=hunter2\nAWS_SECRET_ACCESS_KEY=''", "lacks a line AWS_SECRET_ACCESS_KEY"),
            ("[a]\naws_access_key_id=hunter2\n[b]\naws_access_key_id=other", "twice"),
        ] {
            let message = variables(file.as_bytes()).unwrap_err().message;
            assert!(message.contains(problem) && !message.contains("hunter2"), "{message}");
        }
        assert!(password(b" \n").is_err());
    }
}
