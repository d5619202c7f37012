"""Measures how soon the web UI is usable, and how soon it shows a change, on a cluster of simulated nodes."""

import argparse
import os
import time
from pathlib import Path
from statistics import median

from e2e.harness.cluster import LISTENERS, Cluster, temporary, until
from e2e.ui.browser import Tab, chromium, isolate_network

TASKS_PER_JOB = 100
# Resolves to the wall-clock time at which a frame with the text has been painted. Arguments: selector and text.
PAINTED = """(selector, text) => new Promise((resolve) => {
  const observer = new MutationObserver(() => {
    if (![...document.querySelectorAll(selector)].some((one) => one.textContent.includes(text))) return;
    observer.disconnect();
    requestAnimationFrame(() => setTimeout(() => resolve(Date.now() / 1000)));
  });
  observer.observe(document, { subtree: true, childList: true, characterData: true });
  setTimeout(resolve, 60000, null);
})"""


def start(cluster: Cluster, nodes: int, jobs: int) -> None:
    cluster.env |= {f"QUORATE_MANAGER_{key.upper()}__LISTEN": cluster.address("m1", key) for key in LISTENERS}
    cluster.env["QUORATE_MANAGER_NODES__LEASE"] = "60s"
    cluster.spawn("m1", "manager run --name m1 --data-dir m1")
    cluster.spawn("fleet", f"agent fleet --count {nodes} --managers {cluster.address('m1', 'agents')}")
    cluster.env["QUORATE_MANAGERS"] = cluster.address("m1")
    until("the nodes", lambda: len(cluster.attempt("node ls -q").stdout.split()) == nodes)
    job = f"apiVersion: quorate/v1\nruntime: fake\nstack: apps\nimage: app:1\nreplicas: {TASKS_PER_JOB}\n"
    cluster.run("run - -d", "---\n".join(f"{job}name: app-{number}\n" for number in range(jobs)))
    until("the tasks", lambda: all(job.get("converged") for job in cluster.json("job ls")["jobs"]), 300)


def since(tab: Tab, start: float) -> float:
    painted = tab.page.evaluate("() => window.painted")
    assert painted and not tab.faults, f"{tab.page.url} did not show it: {tab.faults}"
    return float(painted - start)


def timed(cluster: Cluster, command: str) -> float:
    began = time.monotonic()
    cluster.run(command)
    return time.monotonic() - began


def main() -> None:
    parser = argparse.ArgumentParser(prog="chaos/drill.sh ui-bench", description=__doc__)
    parser.add_argument("--quorate", type=Path, required=True)
    parser.add_argument("--nodes", type=int, default=500)
    parser.add_argument("--jobs", type=int, default=100, help=f"each has {TASKS_PER_JOB} tasks")
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--screenshots", type=Path, metavar="DIR")
    args = parser.parse_args()
    # This drill starts no container, but others may.
    if os.geteuid() == 0:
        isolate_network()
    tasks = args.jobs * TASKS_PER_JOB
    with temporary(args.quorate) as cluster, chromium(cluster.home) as browser:
        start(cluster, args.nodes, args.jobs)
        node = min(cluster.run("node ls -q").split())
        scale = (f"scale app-0={TASKS_PER_JOB + 1} -d", f"scale app-0={TASKS_PER_JOB}")
        cordon = (f"node cordon {node}", f"node uncordon {node}")
        peer = median(timed(cluster, "ps") for _ in range(args.runs))
        print(
            f"{tasks} tasks on {args.nodes} nodes; seconds, median (worst) of {args.runs}; `quorate ps` takes {peer:.2f}"
        )
        print(f"{'page':20}{'cold load':14}{'÷ ps':7}command to screen")
        for path, selector, loaded, (change, undo), changed in (
            ("", ".tile", f"Tasks{tasks:,}", scale, f"/{TASKS_PER_JOB + 1} ready"),
            ("topology", ".box .square", "", cordon, "cordoned"),
            ("jobs", "td", "app-0", scale, f"/{TASKS_PER_JOB + 1} ready"),
            ("jobs/default/app-0", "td", "app-0[0]", scale, f"of {TASKS_PER_JOB + 1}"),
            ("stacks/default/apps", "td", "app-0", scale, f"/{TASKS_PER_JOB + 1} ready"),
            ("tasks", "footer", f"of {tasks}", scale, f"of {tasks + 1}"),
            ("nodes", "td", node, cordon, "cordoned"),
        ):
            loads, changes = [], []
            for _ in range(args.runs):
                tab = Tab(browser, args.screenshots)
                # Opening a window keeps Chromium busy for a moment, which is not the page's cost.
                tab.page.wait_for_timeout(1000)
                tab.page.add_init_script(f"window.painted = ({PAINTED})({selector!r}, {loaded!r})")
                began = time.time()
                tab.page.goto(f"http://{cluster.address('m1')}/ui/#/{path}")
                loads.append(since(tab, began))
                tab.page.evaluate(f"text => {{ window.painted = ({PAINTED})('main', text) }}", changed)
                began = time.time()
                cluster.run(change)
                changes.append(since(tab, began))
                if args.screenshots:
                    tab.look(f"large-{path.replace('/', '-')}")
                tab.page.close()
                cluster.run(undo)
            load, shown = (f"{median(values):.2f} ({max(values):.2f})" for values in (loads, changes))
            print(f"{path or 'overview':20}{load:14}{median(loads) / peer:<7.1f}{shown}", flush=True)


if __name__ == "__main__":
    main()
