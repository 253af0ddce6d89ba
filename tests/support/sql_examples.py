"""Select lists that are hard to lex, for all lexers. `x` is code, and `y` is not."""

POSTGRES_EXAMPLES = [
    *("'y'';y' x", r"'y\' x", r"E'\';y' x", r"name'y\' x", r"""1 "y""';y\", 2 x"""),
    *("$$y';$$ x", "$a$ $$;y $a$ x", "1 a$b$, 2 x", "1 /* /* ' */ ;y */ x", "1 -- ';y\n x"),
    *("E'y'\n'\\';y' x", "E'y' -- '\n'y'\n'\\';y' x", "E'y',\n'y\\' x"),
]
MYSQL_EXAMPLES = [
    *(("", each) for each in ("'y'';y' x", r"'\';y' x", r'"\";y" x', r"1 `y``';y\`, 2 x")),
    *(("", each) for each in ("1 /* /* ';y */ x", "1 # ';y\n x", "1 -- ';y\n x", "1--1 x")),
    *(("", each) for each in ("/*!80000 '*/y' x */", "2*/* y */3 x")),
    ("ANSI_QUOTES", r'1 "y\", 2 x'),
    ("NO_BACKSLASH_ESCAPES", r"'y\' x"),
]
"""Each after its `sql_mode`."""
