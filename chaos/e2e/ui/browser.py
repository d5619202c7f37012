"""Debian's Chromium, confined to loopback."""

import ctypes
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from playwright.sync_api import Browser, Locator, expect, sync_playwright

FLAGS = [
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-quic",
    "--disable-gpu",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]
DESKTOP = (1280, 800)
PHONE = (390, 844)
CLONE_NEWNET = 0x4000_0000
IS_ON_SCREEN = "link => { const box = link.getBoundingClientRect(); return box.left >= 0 && box.right <= innerWidth }"


def isolate_network() -> None:
    """Moves this process into a network namespace with only loopback, which takes root.

    Chromium aborts its requests whenever an interface changes, as one does with each container.
    """
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "cannot create a network namespace")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def trust(home: Path, ca: Path) -> None:
    """Imports the CA as a user would, so that the browser really verifies the managers' certificates."""
    store = home / ".pki/nssdb"
    store.mkdir(parents=True)
    for args in (["-N", "--empty-password"], ["-A", "-t", "C,,", "-n", "quorate", "-i", str(ca)]):
        subprocess.run(["certutil", "-d", f"sql:{store}", *args], check=True)


@contextmanager
def chromium(home: Path) -> Iterator[Browser]:
    expect.set_options(timeout=30_000)
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(
            executable_path=shutil.which("chromium"), args=FLAGS, env={"PATH": os.environ["PATH"], "HOME": str(home)}
        )


class Tab:
    """A page with its own storage, which records script errors and policy violations."""

    def __init__(self, browser: Browser, screenshots: Path | None = None, size: tuple[int, int] = DESKTOP) -> None:
        self.page = browser.new_page(viewport={"width": size[0], "height": size[1]}, reduced_motion="reduce")
        self.size = size
        self.browser = browser
        self.screenshots = screenshots
        self.faults: list[str] = []
        self.page.on("pageerror", lambda error: self.faults.append(str(error.stack)))
        self.page.on("console", lambda line: self.faults.append(line.text) if "Security Policy" in line.text else None)

    def another(self) -> "Tab":
        return Tab(self.browser, self.screenshots, self.size)

    def resize(self, size: tuple[int, int]) -> None:
        self.size = size
        self.page.set_viewport_size({"width": size[0], "height": size[1]})

    def go(self, path: str) -> None:
        self.page.evaluate("path => { location.hash = '#/' + path }", path)

    def log_in(self, token: str) -> None:
        self.page.get_by_label("Access token").fill(token)
        self.page.keyboard.press("Enter")

    def named(self, label: str) -> Locator:
        return self.page.get_by_label(label, exact=True).first

    def button(self, name: str) -> Locator:
        return self.page.get_by_role("button", name=name, exact=True).last

    def open_tab(self, title: str) -> None:
        self.page.locator(".tabs").get_by_role("link", name=title, exact=True).click()

    def choose(self, name: str) -> None:
        """Presses a button of the page's menu."""
        self.button("More").click()
        self.page.locator(".menu").get_by_role("button", name=name, exact=True).click()

    def sees(self, *texts: str, within: str = "") -> None:
        for text in texts:
            try:
                expect(self.named(within) if within else self.page.locator("main")).to_contain_text(text)
            finally:
                assert not self.faults, self.faults

    def act(self, name: str, command: str, *texts: str) -> None:
        self.button(name).click()
        self.confirm(name, command, *texts)

    def confirm(self, name: str, command: str, *texts: str) -> None:
        """Checks the command line and other texts of the open action, and confirms it."""
        dialog = self.page.get_by_role("dialog")
        for text in (f"quorate {command}", *texts):
            expect(dialog).to_contain_text(text)
        expect(self.button(name)).to_be_in_viewport()
        self.look(f"dialog-{name}")
        self.button(name).click()
        expect(dialog).to_have_count(0)

    def look(self, name: str) -> None:
        """Checks that the page fits a phone and a desktop, and takes screenshots if they were asked for."""
        for look, (width, height) in (("narrow", (320, 700)), ("dark", DESKTOP), ("light", DESKTOP)):
            self.page.set_viewport_size({"width": width, "height": height})
            for row in self.page.get_by_role("navigation").all():
                current = row.locator("[aria-current]")
                if look == "narrow" and current.count():
                    self.page.wait_for_function(IS_ON_SCREEN, arg=current.element_handle())
            if self.screenshots:
                self.page.emulate_media(color_scheme="dark" if look == "dark" else "light")
                self.page.screenshot(
                    path=self.screenshots / f"{name.lower().replace(' ', '-')}.{look}.png", full_page=True
                )
            assert self.page.evaluate("() => document.documentElement.scrollWidth") <= width, (
                f"{name} is wider than {width} px"
            )
        self.resize(self.size)
