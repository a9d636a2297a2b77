"""The style sheet of the HTML reports: light and dark, for phones, screens and print, without external resources."""

from collections.abc import Mapping

from holdfast.cli.documents.palette import DARK, LIGHT, Theme
from holdfast.common.verdict import Verdict
from holdfast.core.contract.probes import State

STATE_BY_VERDICT: Mapping[Verdict, State] = {
    Verdict.KEPT: State.OK,
    Verdict.BROKEN: State.DOWN,
    Verdict.UNKNOWN: State.UNKNOWN,
}
# The text colour of each verdict in each theme; a theme is identified by its page colour. The colours of the icons
# are too pale for small text on white. The colours below have a contrast ratio above 4.5.
_TEXT_COLOURS: Mapping[str, Mapping[Verdict, str]] = {
    LIGHT.page: {Verdict.KEPT: "#0b6b34", Verdict.BROKEN: "#b01c1c", Verdict.UNKNOWN: "#64517a"},
    DARK.page: {Verdict.KEPT: "#6fdc8c", Verdict.BROKEN: "#ff9c95", Verdict.UNKNOWN: "#cdb8df"},
}
_MONO = "ui-monospace,SFMono-Regular,Menlo,Consolas,'DejaVu Sans Mono',monospace"
_SANS = "Inter,system-ui,-apple-system,'Segoe UI',Roboto,'DejaVu Sans',sans-serif"

# The less obvious class and variable names:
# - glance: the banner with the overall verdict. sign: the icon of a verdict.
# - ink, tint: the text colour and the background colour of a verdict.
# - twin: the table that repeats a plot's data. keys: the legend of a plot.
# - served, hole: a period in which requests succeeded, and one in which none did.
# - band: the period of a fault. blunt: a fault without evidence that it took effect.
_PAGE = f"""
*{{box-sizing:border-box}}
html{{-webkit-text-size-adjust:100%}}
body{{margin:0;background:var(--page);color:var(--text);font:15px/1.55 {_SANS};font-variant-numeric:tabular-nums}}
main{{max-width:1080px;margin:0 auto;padding:32px 24px 60px}}
a{{color:var(--accent);text-underline-offset:3px}}
h1{{font-size:34px;line-height:1.15;letter-spacing:-.02em;margin:2px 0 6px}}
h2{{font-size:20px;letter-spacing:-.01em;margin:44px 0 6px}}
h3{{font-size:13px;font-weight:600;color:var(--muted);margin:26px 0 8px}}
p{{margin:6px 0}}
li{{margin:4px 0}}
code,pre{{font:13px/1.5 {_MONO}}}
pre{{background:var(--zone);border:1px solid var(--edge);border-radius:8px;padding:10px 14px;margin:8px 0;
overflow-x:auto;white-space:pre-wrap;overflow-wrap:anywhere}}
.sign{{fill:var(--sign);flex:none;width:14px;height:14px}}
.glance{{display:flex;gap:22px;align-items:center;padding:24px 28px;border-radius:16px;background:var(--tint);
border:1px solid var(--sign)}}
.glance .sign{{width:58px;height:58px}}
.glance h1{{font-size:26px;color:var(--ink)}}
"""
_TABLES = """
.wide{overflow-x:auto;margin:10px 0;background:var(--card);border:1px solid var(--edge);border-radius:12px}
table{border-collapse:collapse;width:100%;font-size:14px}
th,td{padding:9px 14px;text-align:left;vertical-align:top;border-bottom:1px solid var(--line)}
tbody tr:last-child>*{border-bottom:0}
th{color:var(--muted);font-weight:600;font-size:12.5px;vertical-align:bottom}
td[style]{white-space:nowrap}
.verdict{font-weight:650;color:var(--ink);white-space:nowrap}
.verdict .sign{margin-right:7px;vertical-align:-2px}
"""
_DRILLS = """
.drill{background:var(--card);border:1px solid var(--edge);border-radius:14px;margin:14px 0;padding:0 22px}
.drill[open]{padding-bottom:14px}
summary{cursor:pointer}
.drill>summary{padding:16px 0}
.drill>summary h2{display:inline;margin-left:10px;font-size:17px}
.broken>summary+p,.unknown>summary+p{color:var(--ink);font-weight:600}
.twin>summary{color:var(--muted);font-size:13px;margin:6px 0}
.keys{display:flex;flex-wrap:wrap;gap:0 18px;color:var(--muted);font-size:12.5px;margin:0;padding:0;list-style:none}
.keys li{display:flex;gap:6px;align-items:center}
.keys .swatch{width:18px;height:10px;border-radius:2px}
.figure{overflow-x:auto}
.topology{display:block;margin:0 auto 44px;max-width:100%;height:auto}
"""
_PLOTS = """
.plot{display:block;width:100%;min-width:720px;height:auto;font-size:11.5px}
.plot text{fill:var(--text)}
.plot .tick,.plot .lane-name{fill:var(--muted)}
.plot .lane-name{font-weight:600}
.plot .grid{stroke:var(--line);fill:none}
.plot .rule{stroke:var(--line);fill:none;stroke-dasharray:2 3}
.band,.swatch.band{fill:var(--fault);background:var(--fault);opacity:.16}
.swatch.band{opacity:.45}
.fault{fill:var(--fault)}
.fault.blunt{fill:none;stroke:var(--fault);stroke-dasharray:3 3}
.plot .on-fault{fill:var(--on-fault);font-weight:600}
.served,.swatch.served{fill:var(--served);background:var(--served)}
.hole,.swatch.hole{fill:var(--hole);background:var(--hole);stroke:var(--bad);stroke-width:1;outline-color:var(--bad)}
.swatch.hole{border:1px solid var(--bad)}
.plot .hole-name{fill:var(--bad);font-weight:700}
.plot .on-served{fill:var(--text);font-weight:600}
.mark.role,.span.role{fill:var(--accent)}
.mark.milestone,.span.milestone{fill:var(--good)}
.mark.alarm,.span.alarm{fill:var(--warn)}
.mark.violation,.span.violation{fill:var(--bad)}
.mark.maintenance,.span.maintenance{fill:var(--muted)}
.span{opacity:.25}
.dot{fill:none;stroke-linecap:round}
.dot.ok{stroke:var(--accent);stroke-width:3.2;stroke-opacity:.6}
.dot.indeterminate{stroke:var(--warn);stroke-width:1.6}
.dot.fail{stroke:var(--bad);stroke-width:1.6}
.key .dot.ok{stroke-width:5;stroke-opacity:1}
"""
_PHONE_AND_PRINT = """
@media (max-width:640px){
main{padding:22px 14px}
h1{font-size:27px}
.glance{padding:18px;gap:14px;align-items:flex-start}
.glance .sign{width:38px;height:38px}
.glance h1{font-size:19px}
.drill{padding:0 15px}
th,td{padding:8px 10px}
td:first-child{min-width:9.5em}
.topology{max-width:none;width:720px}
}
@media print{
@page{margin:14mm}
body{font-size:10.5pt}
main{max-width:none;padding:0}
.plot,.glance,tr,pre{break-inside:avoid}
h2,h3,.drill>summary{break-after:avoid}
.plot{min-width:0}
.wide,.figure{overflow:visible}
.twin{display:none}
th,td{padding:4px 6px}
table{font-size:8.5pt}
th{font-size:7.5pt}
*{-webkit-print-color-adjust:exact;print-color-adjust:exact}
}
"""


def css() -> str:
    """Return the whole style sheet. Printing always uses the light theme."""
    dark_rules = f"@media screen and (prefers-color-scheme:dark){{{_theme_css(DARK)}}}"
    scheme = ":root{color-scheme:light dark}@media print{:root{color-scheme:light}}"
    return "\n".join((scheme, _theme_css(LIGHT), dark_rules, _PAGE, _TABLES, _DRILLS, _PLOTS, _PHONE_AND_PRINT))


def _theme_css(theme: Theme) -> str:
    text_colours = _TEXT_COLOURS[theme.page]
    is_light = theme is LIGHT
    ok_colour, _ = theme.states[State.OK]
    degraded_colour, _ = theme.states[State.DEGRADED]
    root_variables = {
        "page": theme.page,
        "zone": theme.zone,
        "card": theme.card,
        "edge": theme.card_edge,
        "line": "#e6ebf2" if is_light else "#263445",
        "text": theme.text,
        "muted": "#526176" if is_light else "#a3b1c2",
        "accent": theme.accent,
        "good": ok_colour,
        "bad": text_colours[Verdict.BROKEN],
        "warn": "#a85800" if is_light else degraded_colour,
        "fault": "#d98a1f" if is_light else "#d79a3f",
        "on-fault": "#231500",
        "served": "#b9cbe6" if is_light else "#3b5273",
        "hole": "#fdeaea" if is_light else "#421c1f",
    }
    rules = [_variables_rule(":root", root_variables)]
    for verdict, state in STATE_BY_VERDICT.items():
        icon_colour, background = theme.states[state]
        if verdict is Verdict.KEPT:
            # The theme's background for State.OK is neutral, to suit the topology picture. Reports use green.
            background = "#e6f5ec" if is_light else "#15301f"
        colours = {"sign": icon_colour, "ink": text_colours[verdict], "tint": background}
        rules.append(_variables_rule(f".{verdict.value}", colours))
    return "".join(rules)


def _variables_rule(selector: str, variables: Mapping[str, str]) -> str:
    declarations = ";".join(f"--{name}:{value}" for name, value in variables.items())
    return f"{selector}{{{declarations}}}"
