job [[ var "job_name" . | quote ]] {
  group "web" {
    count = [[ var "count" . ]]

    network {
      port "http" {}
    }

    update {
      min_healthy_time = "1s"
    }

    task "server" {
      driver = "raw_exec"

      config {
        command = "python3"
        args    = ["-m", "http.server", "${NOMAD_PORT_http}", "--bind", "${NOMAD_IP_http}", "--directory", "local"]
      }
      [[- with var "environment" . ]]

      env {
        [[- range $name, $value := . ]]
        [[ $name ]] = [[ quote $value ]]
        [[- end ]]
      }
      [[- end ]]

      template {
        data        = [[ var "greeting" . | quote ]]
        destination = "local/index.html"
      }
    }
  }
}
