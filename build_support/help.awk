# Prints each target of a Makefile that has a `##` comment, for `make help`.
BEGIN { FS = ":[^#]*## " }
/^[a-z][a-z0-9 -]*:.*## / {
  count = split($1, targets, " ")
  for (at = 1; at <= count; at++) printf "  %-20s %s\n", targets[at], $2
}
