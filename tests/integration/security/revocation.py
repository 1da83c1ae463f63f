#!/usr/bin/env python3
"""`serf revoke` against a machine that returns under a second name, and alters the key exchange. See ../README.md."""

import base64
import json
import sys
from functools import partial
from pathlib import Path

from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from harness import isolate, run, until
from keys import BRIDGE, Gate, KeyringAgent, finish
from packets import FRAME_HEADER, Capture, contains

# The reply with a member's public key is a JSON list of bytes. The key `S` with the proof follows it.
END_OF_PUBLIC_KEY = b"]\xa1S"


def machine(program, number, invitation, **settings):
    # Without compression, the test can change a byte of a message.
    agent = KeyringAgent(program, number, invitation["encrypt_key"], **invitation, **settings, enable_compression=False)
    agent.start()
    return agent


def verified(agent):
    invitations = json.loads(agent.command("trust list -format=json"))["invitations"]
    return {member["name"] for invitation in invitations for member in invitation["members"]}


def with_other_public_key(key, frame):
    """Changes one byte of the public key in a stream message, and encrypts that again."""
    cipher = AESGCM(base64.b64decode(key))
    header, version, nonce, sealed = (frame[:FRAME_HEADER], frame[5:6], frame[6:18], frame[18:])
    plain = bytearray(cipher.decrypt(nonce, sealed, header))

    plain[plain.index(END_OF_PUBLIC_KEY) - 1] ^= 1
    return header + version + nonce + cipher.encrypt(nonce, bytes(plain), header)


def test(program):
    run(f"mount -t tmpfs none /run && ip link add switch up type bridge && ip address add {BRIDGE}/24 dev switch")
    first = json.loads(run(f"{program} trust init -new n1"))
    old = first["encrypt_key"]
    admin = machine(program, 1, first)
    admin.command("trust role web -service=web")

    def invite(name):
        return json.loads(admin.command(f"invite {name} -role=web"))

    honest = machine(program, 2, invite("n2"))
    # With `trust_audit`, an agent accepts any key. The second one takes the name of an unused invitation.
    thieves = [machine(program, 3, invite("n3"), trust_audit=True)]
    thieves.append(machine(program, 4, {key: value for key, value in invite("n4").items() if key != "identity"}))
    for agent in admin, honest:
        until(f"the verified members of {agent.name}", partial(verified, agent), {"n1", "n2", "n3"})
        until(f"n4 at {agent.name}", lambda agent=agent: agent.statuses().get("n4"), "alive")

    capture = Capture()
    gate = Gate(honest, admin)
    gate.text = END_OF_PUBLIC_KEY
    command = admin.spawn("revoke n3 -force")
    gate.wait()
    gate.forward(with_other_public_key(old, gate.held[0]))
    gate.drop()

    output, _ = command.communicate(timeout=90)
    assert command.returncode == 1 and "Error: n2: " in output and "can still read" in output, output
    until("the log line", lambda: "response of 'n2' refused: its signature is invalid" in Path("n1.log").read_text())
    assert admin.keyring() == honest.keyring() == [old]
    print("ok: an altered public key fails the command, and no member installs a key")

    finish(admin.spawn("revoke n3"))
    capture.stop()
    (new,) = admin.keyring()
    assert new != old and honest.keyring() == [new]

    recorded = [message for message in capture.messages([old]) if message]
    assert any(b"keys-apply" in message for message in recorded)
    for thief in thieves:
        recorded += capture.messages([old, new], to=thief.ip)
        assert thief.keyring() == [old]
        assert thief.attempt(f"join {admin.ip}").returncode == 1
    assert not any(contains(message, new) for message in recorded)
    print(f"ok: a second run replaces the key, and none of {len(recorded)} messages that a thief can read or receives has it")


if __name__ == "__main__":
    sys.exit(isolate(test, "PROGRAM", ["ip", "nft"]))
