"""Draws the results of compare.py as an SVG file."""

import argparse
import json
from collections.abc import Iterator
from html import escape
from pathlib import Path
from statistics import median
from typing import Any

from e2e.harness.paths import ROOT
from e2e.peers.results import BASELINES, NAMES, RELEASED, Row, engines, rows

MARGIN = 20
PANEL = 440
LABELS = 135
BARS = 215
LINE = 24
NOTE_LINE = 19
INK = "#1f2328"
MUTED = "#59636e"
GREY = "#b4bcc6"
COLOURS = {"quorate": "#2f7de1", "quorate-no-overlay": "#9cc3f5", "engine": "#dde1e6"}


def text(x: float, y: float, content: str, style: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" {style}>{escape(content)}</text>'


def panel(row: Row, left: int, top: int) -> Iterator[str]:
    """Bars on a linear scale from zero."""
    yield text(left, top + 14, row.title, 'font-size="15" font-weight="bold"')
    hint = f"{'Higher' if row.is_rate else 'Lower'} is better"
    if row.engine_shares:
        hint += ". The pale part is the engine, which contains Swarm."
    yield text(left, top + 32, hint, f'fill="{MUTED}" font-size="12"')
    scale = BARS / (max(max(values) for values in row.samples.values()) or 1)
    x = left + LABELS
    for number, (system, values) in enumerate(row.samples.items()):
        y = top + 52 + number * LINE
        middle = median(values)
        low = x + min(values) * scale
        high = x + max(values) * scale
        yield text(left, y + 4, NAMES[system])
        width = max(middle * scale, 1)
        yield f'<rect x="{x}" y="{y - 8}" width="{width:.1f}" height="16" fill="{COLOURS.get(system, GREY)}"/>'
        if share := row.engine_shares.get(system):
            yield f'<rect x="{x}" y="{y - 8}" width="{share * scale:.1f}" height="16" fill="{COLOURS["engine"]}"/>'
        yield f'<path d="M{low:.1f} {y}H{high:.1f}" stroke="{INK}"/>'
        yield text(high + 8, y + 4, row.format(middle))


def notes(results: Any) -> list[str]:
    machine = results["machine"]
    systems = results["systems"]
    return [
        f"Bars are medians and lines are ranges (n = {results['plan']['rounds']}).",
        "Three managers, three workers, TLS and default timers.",
        "In the idle and address rows, three machines have both roles.",
        f"{engines(results)}.",
        f"One machine with {machine['cores']} cores: {machine['cpu']}",
        ", ".join(f"{NAMES[name]} {one['version']}" for name, one in systems.items() if name not in BASELINES),
    ]


def draw(results: Any) -> str:
    """Leaves out the last release, which is not a peer."""
    results = results | {"systems": {name: one for name, one in results["systems"].items() if name != RELEASED}}
    panels = list(rows(results))
    top = MARGIN
    shapes: list[str] = []
    for first in range(0, len(panels) + 1, 2):
        pair = panels[first : first + 2]
        for column, row in enumerate(pair):
            shapes += panel(row, MARGIN + column * PANEL, top)
        height = 64 + LINE * max((len(row.samples) for row in pair), default=0)
        if len(pair) < 2:
            x = MARGIN + len(pair) * PANEL
            lines = notes(results)
            for number, note in enumerate(lines):
                shapes.append(text(x, top + 14 + number * NOTE_LINE, note, f'fill="{MUTED}" font-size="12"'))
            height = max(height, len(lines) * NOTE_LINE + MARGIN)
        top += height
    width = 2 * PANEL + MARGIN
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{top}" viewBox="0 0 {width} {top}" '
        f'role="img" font-family="Helvetica, Arial, sans-serif" font-size="13" fill="{INK}">\n'
        '<title>Quorate, Nomad and Docker Swarm compared</title>\n<rect width="100%" height="100%" fill="#fff"/>'
    )
    return "\n".join([head, *shapes, "</svg>\n"])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("results", type=Path)
    parser.add_argument("svg", type=Path, nargs="?", default=ROOT / "docs/images/peers.svg")
    options = parser.parse_args()
    options.svg.write_text(draw(json.loads(options.results.read_text())))
