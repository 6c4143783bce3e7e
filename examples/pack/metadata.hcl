# A pack: a job file with blanks. See docs/packs.md.
#
#   orch pack run ./examples/pack -var greeting=Hello
pack {
  name        = "hello"
  description = "A web server that answers with a greeting"
  version     = "1.0.0"
}
