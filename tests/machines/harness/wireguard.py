"""A WireGuard link between two machines. Where the kernel lacks WireGuard, wg-quick runs it in user space."""

from .machine import Machine

MTU = 1420
PORT = 51820


def address(machine: Machine) -> str:
    return f"192.168.60.{machine.number}"


def connect(one: Machine, other: Machine) -> None:
    """Creates wg0 on both machines, now and at every boot."""
    keys = {machine.name: one.out("wg genkey") for machine in (one, other)}
    for machine, peer in (one, other), (other, one):
        public = one.run("wg pubkey", stdin=keys[peer.name].encode()).stdout.strip()
        config = (
            f"[Interface]\nPrivateKey = {keys[machine.name]}\nAddress = {address(machine)}/24\n"
            f"ListenPort = {PORT}\nMTU = {MTU}\n"
            f"[Peer]\nPublicKey = {public}\nAllowedIPs = {address(peer)}/32\nEndpoint = {peer.address}:{PORT}\n"
        )
        machine.write("/etc/wireguard/wg0.conf", config, "600")
        machine.run("systemctl enable wg-quick@wg0; systemctl restart wg-quick@wg0")
