//! Converts the text ACLs of bsdtar and `tar --acls` to the extended attribute that Linux stores.

const VERSION: u32 = 2;
const NO_ID: u32 = u32::MAX;

/// Fails for a user or group that has only a name, whose number on the source host is unknown.
pub(super) fn from_text(text: &[u8]) -> Option<Vec<u8>> {
    let lines = str::from_utf8(text).ok()?.split([',', '\n']).filter(|line| !line.is_empty());
    let mut rules = lines.map(parse_rule).collect::<Option<Vec<_>>>()?;
    // The kernel requires this order.
    rules.sort_unstable();
    let mut binary = VERSION.to_le_bytes().to_vec();
    for (tag, id, permissions) in rules {
        binary.extend(tag.to_le_bytes());
        binary.extend(permissions.to_le_bytes());
        binary.extend(id.to_le_bytes());
    }
    Some(binary)
}

/// Parses `CLASS:[NAME]:PERMISSIONS[:ID][#COMMENT]`.
fn parse_rule(line: &str) -> Option<(u16, u32, u16)> {
    let mut fields = line.split('#').next()?.trim().split(':');
    let class = fields.next()?;
    let name = fields.next()?;
    let permissions = fields.next()?.chars().try_fold(0, |bits, letter| match letter {
        'r' => Some(bits | 4),
        'w' => Some(bits | 2),
        'x' => Some(bits | 1),
        '-' => Some(bits),
        _ => None,
    })?;
    let id = if name.is_empty() { NO_ID } else { fields.next().unwrap_or(name).parse().ok()? };
    let tag = match (class, name) {
        ("user", "") => 0x01,
        ("user", _) => 0x02,
        ("group", "") => 0x04,
        ("group", _) => 0x08,
        ("mask", "") => 0x10,
        ("other", "") => 0x20,
        _ => return None,
    };
    Some((tag, id, permissions))
}
