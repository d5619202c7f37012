"""Compares what visitors saw with what `check` stated. A miss fails the drill at its end, so that all figures are printed."""

from collections import Counter

from e2e.harness.power import PowerCut
from e2e.survival.clients import REPLICATED_SECONDS, Client
from e2e.survival.stacks import Statement

# The longest interruption of a database, without its own start.
DATABASE_SECONDS = 35


class Verdicts:
    def __init__(self) -> None:
        self.misses: list[str] = []

    def record(self, holds: bool, text: str) -> None:
        print(f"  {'✓' if holds else '✗'} {text}", flush=True)
        if not holds:
            self.misses.append(text)

    def came_back(self, client: Client, stated: Statement, cut: PowerCut) -> None:
        visitor = client.visitor
        errors = Counter(request.error for request in visitor.failed(cut.at))
        if not visitor.is_steady(cut.at):
            self.record(False, f"{client.name}: did not come back: {dict(errors)}")
            return
        interruption = visitor.interruption(cut.at)
        target = DATABASE_SECONDS + stated.start_time if client.writes else REPLICATED_SECONDS
        # The service may have been back for one interval before the client asked.
        is_in_time = interruption - client.interval <= min(stated.interruption, target)
        is_unaffected = not stated.interruption and not errors
        lost = client.take_lost_writes()
        span = max((cut.at - request.ended for request in lost), default=0)
        is_loss_stated = span <= stated.lost_writes and all(request.began < cut.at for request in lost)
        self.record(
            (is_in_time or is_unaffected) and is_loss_stated,
            f"{client.name:26} back after {0 if is_unaffected else interruption:4.1f} s "
            f"(stated {stated.interruption:2.0f}), lost {span:4.1f} s of writes (stated {stated.lost_writes:2.0f}); "
            f"hit: {', '.join(stated.hit) or 'nothing'}; {errors.total()} requests failed",
        )

    def stayed_down(self, client: Client, cut: PowerCut) -> None:
        served = [request for request in client.visitor.acknowledged() if request.began > cut.at]
        failed = client.visitor.failed(cut.at)
        text = f"{client.name:26} stated to stay down: {len(served)} requests served, {len(failed)} failed"
        self.record(bool(failed) and not served, text)

    def undisturbed(self, clients: list[Client], since: float) -> None:
        failures = [
            f"{client.name} after {request.began - since:.1f} s: {request.error}"
            for client in clients
            for request in client.visitor.failed(since)
        ]
        self.record(not failures, "; ".join([f"{len(failures)} requests failed during the return", *failures[:8]]))

    def kept_writes(self, clients: list[Client]) -> None:
        rolled_back = [client.name for client in clients if client.take_lost_writes()]
        self.record(not rolled_back, f"writes lost by the return: {', '.join(rolled_back) or 'none'}")
