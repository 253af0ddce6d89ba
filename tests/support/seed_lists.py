"""The lists of seeds that the simulators take, and a pool that plays them."""

import hashlib
from concurrent.futures import ProcessPoolExecutor

_SHOWN = 20


def seeds_of(text):
    """Read numbers and ranges, with commas between."""
    for word in text.split(","):
        first, _, last = word.partition("-")
        yield from range(int(first), int(last or first) + 1)


def play_seeds(text, play):
    """Play the seeds of `text` on all cores, and return an exit status: 1 if any has failed.

    `play` takes a seed, and returns it with a digest and a failure, one of which is empty. The
    workers import it, which they cannot do from a package's `__main__`.
    """
    seeds = list(seeds_of(text))
    whole, found = hashlib.sha256(), []
    with ProcessPoolExecutor() as by:
        for number, (seed, ended, wrong) in enumerate(by.map(play, seeds, chunksize=16), start=1):
            whole.update(ended.encode())
            if wrong:
                found.append(seed)
                print(f"seed {seed}: {wrong}")
            elif len(seeds) <= _SHOWN:
                print(f"seed {seed}: {ended}")
            if number % 1000 == 0:
                print(f"{number} of {len(seeds)}")
    print(f"{len(seeds)} seeds, {len(found)} with a breach; digest {whole.hexdigest()[:12]}")
    return 1 if found else 0
