"""Draws the results of compare.py as an SVG file."""

import argparse
import json
from collections.abc import Iterator
from html import escape
from pathlib import Path
from statistics import median
from typing import Any

from e2e.harness.paths import ROOT
from e2e.peers.results import BASELINES, NAMES, Row, rows

MARGIN, PANEL, LABELS, BARS, LINE = 20, 440, 135, 215, 24
INK, MUTED, GREY = "#1f2328", "#59636e", "#b4bcc6"
COLOURS = {"quorate": "#2f7de1", "quorate-no-overlay": "#9cc3f5", "engine": "#dde1e6"}


def text(x: float, y: float, content: str, style: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" {style}>{escape(content)}</text>'


def panel(row: Row, left: int, top: int) -> Iterator[str]:
    """Bars on a linear scale from zero."""
    yield text(left, top + 14, row.title, 'font-size="15" font-weight="bold"')
    yield text(left, top + 32, f"{'Higher' if row.is_rate else 'Lower'} is better", f'fill="{MUTED}" font-size="12"')
    scale, x = BARS / max(max(values) for values in row.samples.values()), left + LABELS
    for number, (system, values) in enumerate(row.samples.items()):
        y, middle = top + 52 + number * LINE, median(values)
        low, high = x + min(values) * scale, x + max(values) * scale
        yield text(left, y + 4, NAMES[system])
        width = max(middle * scale, 1)
        yield f'<rect x="{x}" y="{y - 8}" width="{width:.1f}" height="16" fill="{COLOURS.get(system, GREY)}"/>'
        yield f'<path d="M{low:.1f} {y}H{high:.1f}" stroke="{INK}"/>'
        yield text(high + 8, y + 4, row.format(middle))


def notes(results: Any) -> list[str]:
    machine, systems = results["machine"], results["systems"]
    return [
        f"Bars are medians and lines are ranges (n = {results['plan']['rounds']}).",
        "Three managers, three workers, TLS and default timers.",
        f"One machine with {machine['cores']} cores: {machine['cpu']}",
        ", ".join(f"{NAMES[name]} {one['version']}" for name, one in systems.items() if name not in BASELINES),
    ]


def draw(results: Any) -> str:
    panels, top = list(rows(results)), MARGIN
    shapes: list[str] = []
    for first in range(0, len(panels) + 1, 2):
        pair = panels[first : first + 2]
        for column, row in enumerate(pair):
            shapes += panel(row, MARGIN + column * PANEL, top)
        if len(pair) < 2:
            for number, note in enumerate(notes(results)):
                x, y = MARGIN + len(pair) * PANEL, top + 14 + number * 19
                shapes.append(text(x, y, note, f'fill="{MUTED}" font-size="12"'))
        top += 64 + LINE * max((len(row.samples) for row in pair), default=1)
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
