//! Finds NVIDIA GPUs in the files of the kernel driver, which needs no library or helper program.

use std::{fs, path::Path};

use quorate_model::device::{self, Device, NVIDIA};

/// The kind under which GPUs are offered.
pub const KIND: &str = "gpu";

/// This machine's GPUs in PCI order, identified by UUID. Empty without the driver.
#[must_use]
pub fn discover() -> Vec<Device> {
    read(Path::new("/proc/driver/nvidia/gpus"))
}

fn read(directory: &Path) -> Vec<Device> {
    let mut cards: Vec<_> =
        fs::read_dir(directory).into_iter().flatten().flatten().map(|card| card.path()).collect();
    cards.sort();
    cards.iter().filter_map(|card| parse(&fs::read_to_string(card.join("information")).ok()?)).collect()
}

fn parse(information: &str) -> Option<Device> {
    let field = |name: &str| information.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
    let gpu = Device {
        kind: KIND.to_owned(),
        id: field("GPU UUID:")?.to_owned(),
        model: field("Model:").unwrap_or_default().to_owned(),
        driver: NVIDIA.to_owned(),
        ..Device::default()
    };
    // A card that the driver has not initialised may have question marks for a UUID.
    (field("GPU Excluded:") != Some("Yes") && device::check(std::slice::from_ref(&gpu)).is_ok())
        .then_some(gpu)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usable_cards_are_listed_in_bus_order() {
        let root = tempfile::tempdir().unwrap();
        for (bus, uuid, excluded) in [(2, "aa", "No"), (1, "bb", "No"), (3, "cc", "Yes"), (4, "??", "No")] {
            let card = root.path().join(format!("0000:0{bus}:00.0"));
            fs::create_dir(&card).unwrap();
            let text = format!("Model: \t\t Tesla T4\nGPU UUID: \t GPU-{uuid}\nGPU Excluded:\t {excluded}\n");
            fs::write(card.join("information"), text).unwrap();
        }
        let found: Vec<_> = read(root.path()).iter().map(|gpu| format!("{} {}", gpu.id, gpu.model)).collect();
        assert_eq!(found, ["GPU-bb Tesla T4", "GPU-aa Tesla T4"]);
        assert!(read(&root.path().join("absent")).is_empty());
    }
}
