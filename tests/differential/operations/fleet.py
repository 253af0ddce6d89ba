"""Operations on a whole local fleet."""

import shutil


def replace_node(run):
    node = run.chance.choice(run.cluster.json("status")["storage"])["name"]

    def action():
        if any(each["name"] == node for each in run.fleet.json("storage")["nodes"]):
            run.fleet.boreal("storage replace", node)

    run.attempt(action, lasts_s=10)


def rotate_key(run):
    key = run.fleet.new_key()

    def action():
        run.fleet.boreal("rotate-key", key)

    run.attempt(action, lasts_s=6)
    for former in set(key.parent.glob("key-????????")) - {key}:
        former.unlink()


def recover(run):
    """The control plane's directory is lost, with the fleet running or down."""
    stop = run.chance.choice((("down",), ("kill", "control")))

    def action():
        run.fleet.boreal(*stop)
        shutil.rmtree(run.fleet.directory / "control")
        run.fleet.boreal("recover")
        run.fleet.await_services()

    run.attempt(action, lasts_s=0)


def stop_and_start(run):
    def action():
        run.fleet.boreal("down")
        run.fleet.boreal("up")
        run.fleet.await_services()

    run.attempt(action, lasts_s=0)
