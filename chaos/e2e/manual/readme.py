"""The README, for the drills that follow it."""

from e2e.harness.paths import ROOT
from e2e.manual.page import sections

README = sections((ROOT / "README.md").read_text())
# The test images that stand in for the public ones of its example.
IMAGES = {"busybox:1": "quorate-test/busybox:1", "redis:7": "quorate-test/redis:1"}
