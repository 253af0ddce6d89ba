"""Goal: the words that other processors use work like x86's, on which the rest is tested."""

import mmap

from boreal.system.shared_memory import FencedWords


def test_fenced_words_are_the_mappings_and_let_it_close():
    with mmap.mmap(-1, 16) as memory:
        words = FencedWords(memoryview(memory))
        words[1] += 2**64 - 1
        assert (words[0], memory[8:]) == (0, b"\xff" * 8)
        words.release()
