# orch agent -dev -config=examples/driver/agent.hcl -plugin-dir="$PWD/examples/driver/plugins"
plugin "process" {}
