# Reads settings that all jobs of a namespace share. The task waits until the first exists:
#
#     orch kv put shop/currency EUR
#
# and restarts when one changes:
#
#     orch kv put shop/flags/SALE on
job "settings" {
  group "app" {
    task "app" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo prices in $CURRENCY, sale $${SALE:-off}; exec sleep 1000000"]
      }

      template {
        destination = "local/app.env"
        env         = true
        splay       = "0s"
        data        = <<-EOT
          CURRENCY={{ key "shop/currency" | toJSON }}
          {{ range ls "shop/flags" }}{{ .Key }}={{ .Value | toJSON }}
          {{ end }}
        EOT
      }

      resources {
        cpu    = 50
        memory = 32
      }
    }
  }
}
