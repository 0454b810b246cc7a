"""A command on a pseudo-terminal, and the text that its reader sees."""

import contextlib
import os
import pty
import re
import signal
import subprocess
import termios
import threading

from manual import Failure


def screen(raw):
    """The lines that remain on a terminal. Colours are dropped, and a progress line has its last state."""
    lines, row, column = [""], 0, 0
    for part in re.findall(r"\x1b\[[0-9;?]*[A-Za-z]|[\r\n]|[^\r\n\x1b]+", raw):
        if part == "\r":
            column = 0
        elif part == "\n":
            row, column = row + 1, 0
            lines += [""] * (row + 1 - len(lines))
        elif not part.startswith("\x1b"):
            lines[row] = lines[row][:column].ljust(column) + part + lines[row][column + len(part) :]
            column += len(part)
        elif part.endswith("K"):
            lines[row] = "" if part == "\x1b[2K" else lines[row][:column]
        elif part.endswith("J"):
            lines[row:] = [lines[row][:column]]
        elif part.endswith("A"):
            row = max(0, row - int(part[2:-1] or 1))
    return "\n".join(line.expandtabs().rstrip() for line in lines).strip("\n")


class Process:
    def __init__(self, command, directory, environment, log, typed=""):
        """The user types `typed`, and then Ctrl+D. The output is also appended to `log`."""
        self.command = command
        self.raw = bytearray()
        master, slave = pty.openpty()
        termios.tcsetwinsize(slave, (50, 200))
        modes = termios.tcgetattr(slave)
        modes[3] &= ~termios.ECHO
        termios.tcsetattr(slave, termios.TCSANOW, modes)
        arguments = ["bash", "-e", "-o", "pipefail", "-c", command]
        streams = dict.fromkeys(["stdin", "stdout", "stderr"], slave)
        self.child = subprocess.Popen(arguments, cwd=directory, env=environment, start_new_session=True, **streams)
        os.write(master, typed.encode() + b"\x04")
        os.close(slave)
        self.reader = threading.Thread(target=self.read, args=(master, log), daemon=True)
        self.reader.start()

    def read(self, master, log):
        with open(master, "rb", buffering=0) as source, open(log, "ab", buffering=0) as copy:
            # Linux reports the end of the output as an error.
            with contextlib.suppress(OSError):
                while data := source.read(65536):
                    self.raw += data
                    copy.write(data)
            # A command such as `mv` closes its streams before it exits. Closing the terminal now would send it SIGHUP.
            self.child.wait()

    def text(self):
        return screen(bytes(self.raw).decode(errors="replace"))

    def is_running(self):
        return self.child.poll() is None

    def send(self, number):
        if self.is_running():
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.child.pid, number)

    def wait(self, seconds):
        """Returns the exit status."""
        try:
            status = self.child.wait(seconds)
        except subprocess.TimeoutExpired:
            self.kill()
            raise Failure(f"{self.command} did not end within {seconds} s:\n{self.text()[-2000:]}") from None
        self.reader.join(5)
        return status

    def kill(self):
        self.send(signal.SIGKILL)
        self.child.wait()
