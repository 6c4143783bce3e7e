# Two instances that write to the share of nfs.hcl or smb.hcl, on any nodes.
job "gallery" {
  group "app" {
    count = 2

    volume "media" {
      type            = "csi"
      source          = "media"
      access_mode     = "multi-node-multi-writer"
      attachment_mode = "file-system"
    }

    task "app" {
      driver = "exec"

      config {
        command = "/bin/sh"
        args    = ["-ec", "flock /media/lock sh -c 'echo started >> /media/log'; exec sleep 1000000"]
      }

      volume_mount {
        volume      = "media"
        destination = "/media"
      }
    }
  }
}
