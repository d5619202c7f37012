//! Seeded mutations of valid input for each parser.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use quorate_base::{Clock, Rng};
use quorate_pki::{
    Authority, Certificate, DEFAULT_LIFETIME, JoinToken, Mode, PrivateKey, PublicKey, Role, Tls,
};

fn mutations(valid: Vec<u8>, count: u64) -> impl Iterator<Item = Vec<u8>> {
    (0..count).map(move |seed| {
        let mut rng = Rng::seeded(seed);
        let mut bytes = valid.clone();
        let at = usize::try_from(rng.below(bytes.len() as u64)).unwrap();
        match rng.below(6) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at, rng.bytes::<1>()[0]),
            2 => drop(bytes.drain(at..=at)),
            _ => bytes[at] ^= 1 << rng.below(8),
        }
        bytes
    })
}

/// Mutates the DER inside a PEM block.
fn mutated_pem(pem: &str) -> impl Iterator<Item = String> {
    let lines: Vec<&str> = pem.lines().collect();
    let [begin, body @ .., end] = &lines[..] else { panic!("not PEM") };
    let begin = *begin;
    let end = *end;
    mutations(STANDARD.decode(body.concat()).unwrap(), 1000)
        .map(move |der| format!("{begin}\n{}\n{end}\n", STANDARD.encode(der)))
}

#[test]
fn a_changed_token_never_matches_and_is_never_echoed() {
    let token =
        Authority::generate(Clock::system().now()).unwrap().join_token(Role::Agent, "0123456789ab").unwrap();
    let valid = token.to_string();
    assert!(format!("\u{feff} {valid}\r\n").parse::<JoinToken>().unwrap().matches(&token.hash()));
    for bytes in mutations(valid.clone().into_bytes(), 5000) {
        let text = String::from_utf8_lossy(&bytes);
        match text.parse::<JoinToken>() {
            Ok(parsed) => {
                assert_eq!(parsed.matches(&token.hash()), text.trim().eq_ignore_ascii_case(&valid), "{text}")
            }
            Err(error) => assert!(!error.to_string().contains(&valid[valid.len() - 8..])),
        }
    }
}

#[test]
fn a_changed_certificate_or_request_yields_no_other_identity() {
    let admin = quorate_pki::init(tempfile::tempdir().unwrap().path(), "m1", DEFAULT_LIFETIME).unwrap();
    let tls = Tls::client(Some(&admin.ca), None).unwrap();
    let now = Clock::system().now();
    assert!(tls.trusts(&Certificate::from_pem(&admin.certificate).unwrap(), now));
    for pem in mutated_pem(&admin.certificate) {
        assert!(!Certificate::from_pem(&pem).is_ok_and(|parsed| tls.trusts(&parsed, now)), "{pem}");
    }
    let key = PrivateKey::generate().unwrap();
    for pem in mutated_pem(&key.csr().unwrap()) {
        assert!(
            PublicKey::from_csr(&pem).ok().is_none_or(|parsed| parsed.id() == key.public().id()),
            "{pem}"
        );
    }
}

#[test]
fn a_damaged_file_is_named_in_the_error() {
    let dir = tempfile::tempdir().unwrap();
    quorate_pki::init(dir.path(), "m1", DEFAULT_LIFETIME).unwrap();
    std::fs::write(dir.path().join("managers"), "m1 a:1 a:2 a:3\n").unwrap();
    for file in ["node.pem", "node-key.pem", "ca.pem", "managers"] {
        let path = dir.path().join(file);
        let valid = std::fs::read_to_string(&path).unwrap();
        for bytes in mutations(valid.clone().into_bytes(), 100) {
            std::fs::write(&path, bytes).unwrap();
            if let Err(error) = Mode::Mtls.load(dir.path()) {
                assert!(error.to_string().contains(file), "{file}: {error}");
            }
        }
        std::fs::write(&path, format!("\u{feff}{}", valid.replace('\n', " \r\n  "))).unwrap();
        Mode::Mtls.load(dir.path()).unwrap();
    }
}
