//! Reads the extended attributes of a node.

use rustix::io::Errno;

use crate::entry::{Xattrs, is_portable};
use crate::error::{Context, Result, quote};
use crate::format::MAX_METADATA_SIZE;
use crate::node::Node;
use crate::summary::Report;

pub(crate) fn read(node: &Node, name: &[u8], buffer: &mut [u8], report: &mut Report) -> Result<Xattrs> {
    const ACTION: &str = "read the extended attributes of";
    let length = match node.list_xattrs(buffer) {
        Err(Errno::NOTSUP) => 0,
        result => result.context(ACTION, name)?,
    };
    let keys = buffer[..length].to_vec();
    let mut xattrs = Xattrs::new();
    let mut total_size = 0;
    for key in keys.split(|&byte| byte == 0).filter(|&key| !key.is_empty() && is_portable(key)) {
        let length = match node.get_xattr(key, buffer) {
            // Only macOS allows values larger than the buffer.
            Err(Errno::RANGE) => {
                report
                    .warn_about(name, &format!("was packed without the oversized attribute {}", quote(key)));
                continue;
            }
            result => result.context(ACTION, name)?,
        };
        let Some(length) = length else { continue };
        xattrs.insert(key.to_vec(), buffer[..length].to_vec());
        total_size += length;
        // The writer refuses this entry, so reading more would only take memory.
        if total_size > MAX_METADATA_SIZE {
            break;
        }
    }
    Ok(xattrs)
}
