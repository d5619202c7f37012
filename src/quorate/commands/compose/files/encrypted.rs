//! Decides whether the encrypted files of a mount are decrypted.

use std::path::Path;

use quorate_compose::{Project, Upload};
use quorate_jobfile::document::Problem;

use super::earlier::Earlier;
use crate::project_files::Tree;

const OPT_OUT: &str = "If the application decrypts it, give the service `x-quorate: {decrypt: false}`";
/// A directory may have the files of many other environments.
const MAX_WARNINGS: usize = 5;

/// Returns the problems that rule the deployment out. It blocks.
pub(super) fn decrypt(
    project: &Project,
    upload: &Upload,
    tree: &mut Tree,
    earlier: &[Earlier],
) -> Vec<Problem> {
    let decrypt = |path: &Path| project.decrypt_file(path);
    let warning = |text: String| {
        let Problem { file, line, message, .. } = upload.origin.problem(text);
        format!("{file}:{line}: {message}")
    };
    let had_ciphertext = |one: &Earlier| match &one.listing {
        Some(listing) => tree.had_ciphertext_in(listing, &decrypt),
        // The leader lacks the upload. Plaintext would have come with a secret.
        None => one.files.secret.is_empty() || one.files.size == tree.size(),
    };
    if upload.decrypts.is_none() && earlier.iter().any(had_ciphertext) {
        tree.origin.get_or_insert_default().keeps_ciphertext = true;
        tree.warnings.push(warning(format!(
            "{} keeps its SOPS encryption, as an earlier release deployed it: to have it decrypted, give the service \
             `x-quorate: {{decrypt: true}}`. {OPT_OUT}",
            upload.source
        )));
        return Vec::new();
    }
    let origins = || earlier.iter().filter_map(|one| one.listing.as_ref()?.origin.as_ref());
    let mut problems = Vec::new();
    let mut warnings = Vec::new();
    for file in tree.decrypt(&decrypt) {
        // The running service would get ciphertext in the place of its key.
        if origins().any(|origin| origin.decrypted.contains(&file.path)) {
            problems.push(
                upload.origin.problem(format!("{}. The service has it decrypted. {OPT_OUT}", file.why)),
            );
        } else {
            warnings.push(warning(format!("{}. Tasks get it encrypted. {OPT_OUT}", file.why)));
        }
    }
    let more = warnings.len().saturating_sub(MAX_WARNINGS);
    tree.warnings.extend(warnings.into_iter().take(MAX_WARNINGS));
    if more > 0 {
        tree.warnings
            .push(warning(format!("further SOPS files of {} stay encrypted: {more}", upload.source)));
    }
    problems
}
