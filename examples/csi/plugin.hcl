# A CSI plugin to try on one machine: the tests' own, whose volumes are directories. It needs root, and
# `pip install grpcio grpcio-tools`. In production, the plugin is a container from the maker of your storage.
# Run this in the repository, or in share/doc/orch of a package:
#
#   orch job run -var repository=$PWD -var python=$(which python3) examples/csi/plugin.hcl
variable "repository" {
  type = string
}

variable "python" {
  type = string
}

variable "store" {
  default = "/var/tmp/orch-csi"
}

job "plugin" {
  # A volume can be mounted on each node that runs the plugin.
  type = "system"

  group "plugin" {
    restart {
      delay = "1s"
    }

    task "plugin" {
      driver = "raw_exec"

      config {
        command = var.python
        args    = ["${var.repository}/tests/csi/plugin.py", "--store=${var.store}", "--node=${node.unique.name}"]
      }

      csi_plugin {
        id   = "strict"
        type = "monolith"

        # Its detach cuts a node off, so a volume may leave a node that has failed.
        fences = true
      }
    }
  }
}
