"""Names, isolation, the gateway, a sized volume, file transfers and a built image on two hosts with the default settings.

Whatever must work is awaited. Whatever must not work is tried once, after its positive control.
"""

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http import HTTPStatus

from e2e.harness.bed import HOSTS, run, until
from e2e.harness.checks import exit_on_failure, expect, expect_equal, passed
from e2e.harness.cli import quorate
from e2e.harness.tasks import Task, tasks
from e2e.overlay import workload
from e2e.overlay.probes import ask_gateway, connects, fetch, resolve, shell
from e2e.overlay.workload import AGENT, MANAGER, ROUTE, VOLUME_MIB
from e2e.protection.round_trip import check_backup, check_move
from e2e.transfers.round_trip import check_round_trip

MIB = 1 << 20


def running(job: str, *hosts: str) -> list[Task]:
    """The tasks of a job, which must be one on each of these hosts."""
    found = tasks(job)
    expect_equal(f"the hosts of {job}", sorted(task.host for task in found), sorted(hosts))
    return found


def until_connected(task: Task, target: str) -> None:
    until(f"{task.address} to connect to {target}", lambda: connects(task, target))


def check_names(client: Task, web: Task) -> str:
    until("tasks.web to resolve to its task", lambda: resolve(client, "tasks.web") == [web.address])
    until("web to respond under its name", lambda: fetch(client, "web") == "web")
    return f"names: a task on {client.host} resolves and reaches a service on {web.host}"


def check_isolation(job: str, where: str, client: Task, web: Task) -> str:
    outsiders = running(job, *HOSTS)
    own_name = job.rpartition("/")[2]
    [virtual_address] = until("web to resolve", lambda: resolve(client, "web"))
    targets = (web.address, virtual_address)

    def expect_kept_out(outsider: Task, sibling: Task) -> None:
        # Its name server and its way to the other host work, so only the isolation can stop it.
        until(f"{job} to resolve its own name", lambda: resolve(outsider, own_name))
        until_connected(outsider, sibling.address)
        for name in ("web", "tasks.web"):
            expect_equal(f"{name}, as {job} on {outsider.host} resolves it", resolve(outsider, name), [])
        for target in targets:
            expect(not connects(outsider, target), f"{job} on {outsider.host} connected to web at {target}")

    for target in targets:
        until_connected(client, target)
    with ThreadPoolExecutor() as pool:
        list(pool.map(expect_kept_out, outsiders, reversed(outsiders)))
    # The server is still at these addresses.
    for target in targets:
        until_connected(client, target)
    return f"isolation: tasks in {where} neither resolve nor reach the service, from either host"


def check_gateway() -> str:
    def serves_route(host: str) -> bool:
        return ask_gateway(host, ROUTE) == (HTTPStatus.OK, "web")

    for host in HOSTS:
        until(f"the gateway of {host} to serve {ROUTE}", partial(serves_route, host))
        status, _ = until(f"the gateway of {host} to respond", partial(ask_gateway, host, "unknown.test"))
        expect_equal(f"the status for an unknown host name on {host}", status, HTTPStatus.NOT_FOUND)
    return "gateway: each host serves the route, and responds to an unknown host name with 404"


def check_volume() -> str:
    [first] = running("store", MANAGER)
    write = f"head -c {MIB} /dev/urandom >/data/kept; touch /tmp/outside; md5sum /data/kept"
    checksum = shell(first, write).checked().stdout

    overflow = shell(first, f"dd if=/dev/zero of=/data/fill bs={MIB} count={VOLUME_MIB + 1}")
    is_full = not overflow.succeeded and "No space left" in overflow.stderr
    expect(is_full, f"a volume of {VOLUME_MIB} MiB did not refuse more than that:\n{overflow.output}")
    written = int(shell(first, "stat -c %s /data/fill; rm /data/fill").checked().stdout)
    expect(written >= VOLUME_MIB * MIB // 2, f"a volume of {VOLUME_MIB} MiB was full after {written} bytes")

    quorate("job", "restart", "store")
    [second] = running("store", MANAGER)
    expect_equal("the files outside the volume", shell(second, "ls /tmp").checked().stdout, "")
    expect_equal("the data after the replacement", shell(second, "md5sum /data/kept").checked().stdout, checksum)
    return "volume: a write past the size fails, and the data survives the task's replacement"


def built_images(host: str) -> list[str]:
    return run("on", host, "docker", "images", "--quiet", f"quorate.internal/default/{workload.BUILT_JOB}").split()


def check_built_image() -> str:
    expect_equal(f"the built images on {AGENT} at first", built_images(AGENT), [])
    workload.deploy_stack()
    [task] = running(workload.BUILT_JOB, AGENT)
    expect_equal("the file that the build added", shell(task, "cat /note").checked().stdout, workload.BUILT_TEXT)
    expect(built_images(AGENT), f"{AGENT} does not have the image under the cluster's name")
    return f"built image: what compose up built on {MANAGER} runs on {AGENT}"


def main() -> None:
    # The checks mostly wait, and none disturbs another, so they run side by side.
    with ThreadPoolExecutor(max_workers=8) as pool:
        built_image = pool.submit(check_built_image)
        workload.deploy_jobs()
        [client] = running("client", MANAGER)
        [web] = running("web", AGENT)
        checks = [
            pool.submit(check_names, client, web),
            pool.submit(check_isolation, workload.OTHER_NETWORK, "another network", client, web),
            pool.submit(check_isolation, workload.OTHER_NAMESPACE, "another namespace", client, web),
            pool.submit(check_gateway),
            pool.submit(check_volume),
            pool.submit(check_round_trip, AGENT),
            pool.submit(check_backup),
            built_image,
        ]
        for check in checks:
            passed(check.result())
    # The round trip has left this volume and its task.
    passed(check_move("tree", MANAGER))


if __name__ == "__main__":
    with exit_on_failure():
        main()
