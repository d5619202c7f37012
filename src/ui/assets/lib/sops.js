// Shortens a SOPS file to what a reader can compare.

const VALUE = /ENC\[AES256_GCM,data:[^,\]]*,iv:[^,\]]*,tag:([^,\]]*),type:\w+\]/g;
/** In YAML, dotenv, INI and JSON. SOPS writes it last. */
const METADATA = [/^sops:\r?\n(?:[ \t].*\r?\n?)*/gm, /^sops_\w+=.*\r?\n?/gm, /^\[sops\][^]*/m, /^\s*"sops": \{[^]*/m];

/** Drops the metadata, which changes with every edit. A value keeps the start of its tag, which changes with it. @param {string} text */
export function withoutSopsMetadata(text) {
  const shortened = text.replace(VALUE, (_, tag) => `ENC[${tag.slice(0, 8)}…]`);
  const isEncrypted = shortened !== text;
  return isEncrypted ? METADATA.reduce((rest, pattern) => rest.replace(pattern, ""), shortened) : text;
}
