pack {
  name        = "greeter"
  description = "Prints a greeting"
  version     = "1.0.0"
}
