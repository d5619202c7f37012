//! The hash functions of htpasswd files.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use quorate_proto::htpasswd::PasswordHash;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use subtle::ConstantTimeEq as _;

const MD5_ROUNDS: usize = 1000;
const CRYPT_ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// The bytes of the digest that make up each group of characters, most significant first.
const MD5_GROUPS: [&[usize]; 6] = [&[0, 6, 12], &[1, 7, 13], &[2, 8, 14], &[3, 9, 15], &[4, 10, 5], &[11]];

pub(super) fn verify(hash: &PasswordHash, password: &[u8]) -> bool {
    match hash {
        PasswordHash::Bcrypt(hash) => bcrypt::verify(password, hash).unwrap_or(false),
        PasswordHash::Md5 { magic, salt, digest } => {
            md5_crypt(password, magic.as_bytes(), salt.as_bytes()).ct_eq(digest.as_bytes()).into()
        }
        PasswordHash::Sha1(expected) => {
            let encoded = STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password));
            encoded.as_bytes().ct_eq(expected.as_bytes()).into()
        }
    }
}

/// The encoded digest of MD5-crypt. Apache's variant differs only in its `magic`.
fn md5_crypt(password: &[u8], magic: &[u8], salt: &[u8]) -> Vec<u8> {
    let alternate = md5::compute([password, salt, password].concat());
    let mut input = [password, magic, salt].concat();
    input.extend(alternate.iter().cycle().take(password.len()));
    let mut length_bits = password.len();
    while length_bits > 0 {
        input.push(if length_bits % 2 == 1 { 0 } else { password[0] });
        length_bits /= 2;
    }
    let mut sum = md5::compute(input).0;
    for round in 0..MD5_ROUNDS {
        let (first, last) = if round % 2 == 1 { (password, &sum[..]) } else { (&sum[..], password) };
        let salt = if round % 3 == 0 { &[][..] } else { salt };
        let middle = if round % 7 == 0 { &[][..] } else { password };
        sum = md5::compute([first, salt, middle, last].concat()).0;
    }
    let mut encoded = Vec::new();
    for group in MD5_GROUPS {
        let bits = group.iter().fold(0, |bits, index| bits << 8 | usize::from(sum[*index]));
        encoded.extend((0..=group.len()).map(|digit| CRYPT_ALPHABET[bits >> (6 * digit) & 63]));
    }
    encoded
}
