"""The machine drill: three Debian 13 machines under systemd-nspawn, set up over SSH with the real package."""

from e2e.machines import address_step, boot_steps, host_steps, network_steps, ssh_steps, storage_steps
from e2e.machines.steps import run_steps

STEPS = {
    "repeat": ssh_steps.repeat,
    "restart": boot_steps.restart,
    "rolling-reboot": boot_steps.rolling_reboot,
    "floating-address": address_step.floating_address,
    "reboot-all": boot_steps.reboot_all,
    "hung-docker": boot_steps.hung_docker,
    "needrestart": host_steps.needrestart,
    "journal": host_steps.journal,
    "remove": host_steps.remove,
    "ufw": network_steps.ufw,
    "firewalld": network_steps.firewalld,
    "rejoin": storage_steps.rejoin,
    "missing-mount": storage_steps.missing_mount,
    "ssh-bad-input": ssh_steps.bad_input,
    "tarball": ssh_steps.tarball,
    "one-address": network_steps.one_address,
    "all-addresses": network_steps.all_addresses,
}

if __name__ == "__main__":
    run_steps("machines", "drill", ssh_steps.set_up, STEPS)
