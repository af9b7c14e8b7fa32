# usage: awk -v folder=FOLDER -f guards.awk guards.txt
#
# Writes FOLDER/NAME.cfg for each entry of guards.txt, which describes its own format.

function fail(reason) {
  print FILENAME ":" FNR ": " reason >"/dev/stderr"
  failed = 1
  exit 1
}

# Sets `lines` to the base without its description and its checks, which come last, and `constants` to their names.
function read_base(file,    line, words) {
  count = 0
  split("", constants)
  split("", shared)
  while ((getline line <file) > 0 && line !~ /^(INVARIANTS|PROPERTIES)/) {
    if (line !~ /^\\\*/ || line ~ /^\\\* module: /) lines[++count] = line
    if (line ~ /^ / && split(line, words, " ")) constants[words[1]] = 1
  }
  close(file)
  if (!("Without" in constants)) fail(file " is missing, or has no constant Without")
}

function override(text,    words, key) {
  split(text, words, " ")
  key = words[1]
  if (key == "INVARIANTS" || key == "PROPERTIES") key = "checks"
  else if (key in constants) text = "    " text
  else if (key != "CONSTRAINT") fail("the base has no constant " key)
  if (name) own[key] = text
  else shared[key] = text
}

function write_entry(    file, i, words) {
  if (!name) return
  if (!explanation) fail(name " has no explanation")
  file = folder "/" name ".cfg"
  print explanation "\\* expects: " violation >file
  for (i = 1; i <= count; i++) {
    split(lines[i], words, " ")
    print ((words[1] in own) ? own[words[1]] : lines[i]) >file
    delete own[words[1]]
  }
  if ("CONSTRAINT" in own) print own["CONSTRAINT"] >file
  print own["checks"] >file
  close(file)
  name = ""
}

/^#/ || !NF { next }

/^\[.*\]$/ {
  write_entry()
  read_base(substr($0, 2, length($0) - 2))
  next
}

/^[^ ]/ {
  write_entry()
  if (!count || split($0, fields, / +\| +/) != 3 || fields[1] !~ /^[a-z][a-z0-9_]*$/)
    fail("expected NAME | SWITCH | VIOLATION below a [BASE]")
  name = fields[1]
  if (seen[name]++) fail(name " is listed twice")
  violation = fields[3]
  explanation = ""
  split("", own)
  override("INVARIANTS " violation)
  for (key in shared) own[key] = shared[key]
  override("Without = {\"" fields[2] "\"}")
  next
}

sub(/^ +#/, "") {
  explanation = explanation "\\*" $0 "\n"
  next
}

{
  sub(/^ +/, "")
  parts = split($0, overrides, /; */)
  for (part = 1; part <= parts; part++) override(overrides[part])
}

END { if (!failed) write_entry() }
