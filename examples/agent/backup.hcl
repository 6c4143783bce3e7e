# Saves a backup each hour, and keeps those of two days. Add it to the configuration of every server.
server {
  backup {
    interval  = "1h"
    retain    = 48
    directory = "/var/backups/orch"

    # In place of the directory, with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the agent's environment:
    # s3 {
    #   bucket = "example-backups"
    #   prefix = "orch"
    #   region = "eu-central-1"
    # }
  }
}
