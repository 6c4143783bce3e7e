# Brings requests from outside to services: http://NAME.localhost:8080/
ingress {
  default_rule = "Host(`{{ .Name }}.localhost`)"

  entrypoint "web" {
    address = ":8080"
  }
}
