"""Draws the page's bar charts. The same figures always give the same file."""

from pathlib import Path

import matplotlib
from matplotlib.figure import Figure

OTTLA_COLOR, OTHER_COLOR = "#1f6fb2", "#9aa3ab"


def draw_bars(path: Path, title: str, bars: list[tuple[str, float, bool]], number_format: str) -> None:
    """Draws one bar for each label and value. The flag marks the bars of Ottla."""
    labels, values, highlights = zip(*bars, strict=True)
    with matplotlib.rc_context({"svg.fonttype": "none", "svg.hashsalt": "ottla"}):
        figure = Figure(figsize=(8, 0.6 + 0.32 * len(bars)), layout="constrained")
        axes = figure.add_subplot()
        drawn = axes.barh(labels, values, color=[OTTLA_COLOR if own else OTHER_COLOR for own in highlights])
        axes.bar_label(drawn, [format(value, number_format) for value in values], padding=4)
        axes.set_title(title, loc="left", fontsize=11)
        axes.invert_yaxis()
        axes.margins(x=0.18)
        axes.set_xticks([])
        axes.spines[["top", "right", "bottom"]].set_visible(False)
        figure.savefig(path, metadata={"Date": None, "Creator": None})
