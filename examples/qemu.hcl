# A virtual machine whose SSH port is forwarded. The agent needs `plugin "qemu" {}`.
#
#   orch job run -var image=https://example.com/my-disk.qcow2 examples/qemu.hcl
variable "image" {
  description = "URL of a disk image that boots with a BIOS"
  default     = "https://example.com/disk.qcow2"
}

job "qemu" {
  group "machine" {
    network {
      port "ssh" {}
    }

    task "guest" {
      driver = "qemu"

      # The time that the guest has to shut down.
      kill_timeout = "30s"

      artifact {
        source      = var.image
        destination = "local/disk.img"
        mode        = "file"
      }

      config {
        image_path        = "local/disk.img"
        graceful_shutdown = true

        # Emulation works everywhere. Write "kvm" for nodes that have it.
        accelerator = "tcg"

        port_map {
          ssh = 22
        }
      }

      resources {
        cpu    = 500
        memory = 512
      }
    }
  }
}
