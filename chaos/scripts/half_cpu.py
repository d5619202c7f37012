"""Runs a command while half of every processor is taken away: half_cpu.py COMMAND…

A real-time process on each core spins and rests in turns. Ordinary busy loops would get an ever smaller share the more
threads the command runs, and would never stall it.
"""

import os
import signal
import sys
import time
from typing import NoReturn

TURN_SECONDS = 0.05


def occupy(parent: int) -> NoReturn:
    """Takes every other turn until the parent has exited. All cores share the turns, so a thread cannot evade them."""
    while os.getppid() == parent:
        phase = time.monotonic() % (2 * TURN_SECONDS)
        if phase >= TURN_SECONDS:
            time.sleep(2 * TURN_SECONDS - phase)
    os._exit(0)


def main() -> None:
    command = sys.argv[1:]
    if not command:
        sys.exit(__doc__)
    # Python changes these, and the other processes would inherit that.
    for number in (signal.SIGINT, signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    parent = os.getpid()
    for core in os.sched_getaffinity(0):
        child = os.fork()
        if child == 0:
            occupy(parent)
        os.sched_setaffinity(child, {core})
        try:
            os.sched_setscheduler(child, os.SCHED_FIFO, os.sched_param(1))
        except PermissionError:
            sys.exit("error: real-time scheduling is not permitted; run this as root, outside a container")
    os.execvp(command[0], command)


if __name__ == "__main__":
    main()
