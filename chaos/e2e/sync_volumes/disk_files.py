"""The files of a machine's only synchronous disk, as its administrator sees them."""

import re
from dataclasses import dataclass

from e2e.harness.checks import expect_equal
from e2e.harness.kernels.machine import Machine, patiently

DISKS = "/var/lib/quorate/node/volumes/disks"
BLOCK_BYTES = 4096
# In the output of filefrag: the first physical block of an extent, and its length.
EXTENT = re.compile(r"^ *\d+: +\d+\.\. *\d+: +(\d+)\.\. *\d+: +(\d+):", re.MULTILINE)


@dataclass(frozen=True)
class DiskFiles:
    machine: Machine
    directory: str

    @classmethod
    def on(cls, machine: Machine) -> "DiskFiles":
        def find() -> str:
            directories = machine.run(f"ls -d {DISKS}/*").split()
            expect_equal(f"the number of disks on {machine}", len(directories), 1)
            return directories[0]

        # The disk of an earlier stack may not have been deleted yet.
        return cls(machine, patiently.retry(find))

    @property
    def image(self) -> str:
        return f"{self.directory}/data.img"

    @property
    def mount_point(self) -> str:
        return f"{self.directory}/mnt"

    def image_bytes(self) -> int:
        return int(self.machine.run(f"stat --format %s {self.image}"))

    def device(self) -> str:
        """The DRBD device of a primary."""
        return self.machine.run(f"findmnt --first-only --noheadings --output SOURCE {self.mount_point}").strip()

    def volume(self) -> str:
        """The directory of a primary's only volume."""
        return self.machine.run(f"ls -d {self.mount_point}/*/data").strip()

    def settled_extent(self, name: str) -> tuple[int, int]:
        """The first block and the length of the longest extent of a file in a primary's volume."""
        # This empties the journal, whose replay would otherwise undo damage to these blocks.
        self.machine.run(f"fsfreeze --freeze {self.mount_point}; fsfreeze --unfreeze {self.mount_point}")
        listing = self.machine.run(f"filefrag -v -b{BLOCK_BYTES} {self.volume()}/{name}")
        extents = [(int(first), int(length)) for first, length in EXTENT.findall(listing)]
        return max(extents, key=lambda extent: extent[1])

    def overwrite(self, first_block: int, blocks: int) -> None:
        """Keeps the image's inode and size."""
        extent = f"bs={BLOCK_BYTES} seek={first_block} count={blocks}"
        self.machine.run(f"dd if=/dev/urandom of={self.image} {extent} conv=notrunc,fsync")
