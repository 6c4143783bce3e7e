# Values for production: orch pack run ./examples/pack -f examples/pack/prod.hcl -name prod
job_name = "hello-prod"
count    = 2
