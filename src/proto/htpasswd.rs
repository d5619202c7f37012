//! The htpasswd format, in which a secret holds the users of a route.

use std::collections::BTreeMap;

const MAX_USERS: usize = 10_000;
/// Each step doubles the work. This one takes about a second.
const MAX_BCRYPT_COST: u32 = 14;
const MIN_BCRYPT_COST: u32 = 4;
const MAX_MD5_SALT_BYTES: usize = 8;

/// A password hash. It has no `Debug`, so that it cannot reach a log.
#[derive(Clone, PartialEq, Eq)]
pub enum PasswordHash {
    /// A whole hash that starts with `$2y$`, `$2b$` or `$2a$`.
    Bcrypt(String),
    /// MD5-crypt.
    Md5 {
        /// `$apr1$` or `$1$`.
        magic: &'static str,
        /// The salt.
        salt: String,
        /// The encoded digest.
        digest: String,
    },
    /// The base64 that follows `{SHA}`.
    Sha1(String),
}

/// The hashes by user name. If a name is repeated, its last line counts.
///
/// # Errors
/// What is wrong, and in which line. It never quotes the file, which may hold a password.
pub fn parse(file: &[u8]) -> Result<BTreeMap<String, PasswordHash>, String> {
    let text = std::str::from_utf8(file).map_err(|_| "it is not UTF-8 text")?;
    let mut users = BTreeMap::new();
    for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, hash) = parse_line(line).map_err(|why| format!("entry {number} {why}"))?;
        users.insert(name.to_owned(), hash);
        if users.len() > MAX_USERS {
            return Err(format!("it has more than {MAX_USERS} users"));
        }
    }
    if users.is_empty() {
        return Err("it has no user: add one with htpasswd -nB NAME".to_owned());
    }
    Ok(users)
}

fn parse_line(line: &str) -> Result<(&str, PasswordHash), String> {
    // A third field is a comment.
    let mut fields = line.split(':');
    let name = fields.next().filter(|name| !name.is_empty() && !name.contains(char::is_control));
    let (name, hash) = name.zip(fields.next()).ok_or("is not of the form NAME:HASH")?;
    if let Some(cost) = bcrypt_cost(hash) {
        if !(MIN_BCRYPT_COST..=MAX_BCRYPT_COST).contains(&cost) {
            return Err(format!("has the bcrypt cost {cost}: use {MIN_BCRYPT_COST} to {MAX_BCRYPT_COST}"));
        }
        return Ok((name, PasswordHash::Bcrypt(hash.to_owned())));
    }
    let hash = md5(hash).or_else(|| sha1(hash));
    Ok((name, hash.ok_or("has no complete bcrypt, apr1 or SHA-1 hash: make one with htpasswd -nB NAME")?))
}

fn is_crypt_base64(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"./".contains(&byte))
}

fn bcrypt_cost(hash: &str) -> Option<u32> {
    let rest = ["$2y$", "$2b$", "$2a$"].into_iter().find_map(|version| hash.strip_prefix(version))?;
    let (cost, salt_and_digest) = rest.split_once('$')?;
    cost.parse().ok().filter(|_| cost.len() == 2 && is_crypt_base64(salt_and_digest, 53))
}

fn md5(hash: &str) -> Option<PasswordHash> {
    let magic = ["$apr1$", "$1$"].into_iter().find(|magic| hash.starts_with(magic))?;
    let (salt, digest) = hash.strip_prefix(magic)?.split_once('$')?;
    let is_complete = salt.len() <= MAX_MD5_SALT_BYTES && is_crypt_base64(digest, 22);
    is_complete.then(|| PasswordHash::Md5 { magic, salt: salt.to_owned(), digest: digest.to_owned() })
}

fn sha1(hash: &str) -> Option<PasswordHash> {
    let encoded = hash.strip_prefix("{SHA}")?;
    let digits = encoded.strip_suffix('=')?;
    let is_complete = digits.len() == 27
        && digits.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte));
    is_complete.then(|| PasswordHash::Sha1(encoded.to_owned()))
}
