//! The holder's image: one executable that sleeps forever.
//!
//! The agent builds it in memory, so a node needs no registry. The agent's own executable would not do: it is large,
//! may need shared libraries, and may be for another architecture than the engine.

use bollard::Docker;
use bollard::query_parameters::{CreateImageOptionsBuilder, InspectImageOptions};
use futures::StreamExt as _;

use crate::docker::fault::{Operation, is_status};
use crate::fault::Fault;

/// The tag must change with the content.
pub(super) const IMAGE: &str = "quorate-holder:1";
pub(super) const PROGRAM: &str = "quorate-holder";

/// Calls pause(2) in a loop.
const X86_64: &[&[u8]] = &[
    &[0xb8, 34, 0, 0, 0], // mov eax, 34
    &[0x0f, 0x05],        // syscall
    &[0xeb, 0xf7],        // jmp to the start
];
/// Calls ppoll(2) without descriptors or a timeout in a loop. This architecture has no pause(2).
const ARM64: &[&[u8]] = &[
    &[0x00, 0x00, 0x80, 0xd2], // mov x0, #0
    &[0x01, 0x00, 0x80, 0xd2], // mov x1, #0
    &[0x02, 0x00, 0x80, 0xd2], // mov x2, #0
    &[0x03, 0x00, 0x80, 0xd2], // mov x3, #0
    &[0x28, 0x09, 0x80, 0xd2], // mov x8, #73
    &[0x01, 0x00, 0x00, 0xd4], // svc #0
    &[0xfa, 0xff, 0xff, 0x17], // b to the start
];

/// Imports the image unless the engine has it.
pub(super) async fn provide(engine: &Docker) -> Result<(), Fault> {
    let failed = |error| Operation::Holder.fault(&error);
    match engine.inspect_image(IMAGE, None::<InspectImageOptions>).await {
        Err(error) if is_status(&error, 404) => {}
        other => return other.map(drop).map_err(failed),
    }
    let program = match engine.version().await.map_err(failed)?.arch.as_deref().unwrap_or_default() {
        "amd64" => executable(62, &X86_64.concat()),
        "arm64" => executable(183, &ARM64.concat()),
        other => {
            return Err(Fault::permanent(format!(
                "networks and sidecars need an amd64 or arm64 engine, not {other}"
            )));
        }
    };
    let archive =
        archive(&program).map_err(|error| Fault::permanent(format!("cannot build {IMAGE}: {error}")))?;
    let options = CreateImageOptionsBuilder::new().from_src("-").repo(IMAGE).build();
    let mut progress =
        engine.create_image(Some(options), Some(bollard::body_full(archive.into())), None).boxed();
    while let Some(step) = progress.next().await {
        step.map_err(failed)?;
    }
    Ok(())
}

fn archive(program: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(program.len() as u64);
    header.set_mode(0o555);
    archive.append_data(&mut header, PROGRAM, program)?;
    archive.into_inner()
}

/// A 64-bit little-endian ELF executable with one segment. See elf(5).
fn executable(machine: u16, code: &[u8]) -> Vec<u8> {
    const BASE: u64 = 0x40_0000;
    const FILE_HEADER: u16 = 64;
    const PROGRAM_HEADER: u16 = 56;
    let headers = u64::from(FILE_HEADER + PROGRAM_HEADER);
    let size = headers + code.len() as u64;
    let mut file = b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0".to_vec();
    // ET_EXEC, machine and version.
    file.extend([2, machine].map(u16::to_le_bytes).concat());
    file.extend(1_u32.to_le_bytes());
    // Entry point, offsets of the program and section headers, flags, then the sizes and counts of the headers.
    file.extend([BASE + headers, FILE_HEADER.into(), 0].map(u64::to_le_bytes).concat());
    file.extend(0_u32.to_le_bytes());
    file.extend([FILE_HEADER, PROGRAM_HEADER, 1, 0, 0, 0].map(u16::to_le_bytes).concat());
    // PT_LOAD, readable and executable: offset, addresses, sizes and alignment.
    file.extend([1, 5].map(u32::to_le_bytes).concat());
    file.extend([0, BASE, BASE, size, size, 0x1_0000].map(u64::to_le_bytes).concat());
    file.extend(code);
    file
}
