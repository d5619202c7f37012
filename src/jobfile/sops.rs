//! Recognizes what SOPS has encrypted, so that it is not deployed in place of the value unnoticed.

/// How every encrypted value begins, in each of SOPS's file formats.
const PREFIX: &str = "ENC[AES256_GCM,data:";

/// Whether a value or a file contains ciphertext.
#[must_use]
pub fn is_encrypted(text: &str) -> bool {
    let values = text.split(PREFIX).skip(1).filter_map(|rest| rest.split_once(']'));
    values.map(|(fields, _)| fields).any(|fields| fields.contains(",iv:") && fields.contains(",tag:"))
}

/// Whether it has ciphertext without the metadata of its file, so that no application can decrypt it.
#[must_use]
pub fn is_undecryptable(text: &str) -> bool {
    is_encrypted(text) && !text.contains("lastmodified")
}

/// The warning for ciphertext that the application may decrypt itself.
#[must_use]
pub fn warning(what: &str) -> String {
    format!(
        "{what} is encrypted by SOPS, and tasks get it as it is: unless they decrypt it, use `sops decrypt`"
    )
}

/// The error for something that [`is_encrypted`].
#[must_use]
pub fn refusal(what: &str) -> String {
    format!("{what} is still encrypted by SOPS: decrypt it first, with `sops decrypt` or `sops exec-env`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_value_of_sops_counts() {
        assert!(is_encrypted("postgres://app:ENC[AES256_GCM,data:YQ==,iv:Yg==,tag:Yw==,type:str]@db"));
        for text in ["", "ENC(YQ==)", "ENC[PKCS7,YQ==]", "grep -F 'ENC[AES256_GCM,data:' [file]"] {
            assert!(!is_encrypted(text), "{text}");
        }
    }
}
