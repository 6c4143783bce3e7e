# A batch job as a graph: three workers, then one step that needs them all, an alert if it fails, and a clean-up.
#
#   orch job run examples/pipeline.hcl
#   orch job status pipeline

job "pipeline" {
  type = "batch"

  group "extract" {
    count = 3

    task "extract" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo extracting part $NOMAD_ALLOC_INDEX; sleep 1"]
      }
    }
  }

  group "load" {
    depends_on {
      group     = "extract"
      condition = "completed"
    }

    task "load" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo loading"]
      }
    }
  }

  group "alert" {
    depends_on {
      group     = "load"
      condition = "failed"
    }

    task "alert" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo the load has failed"]
      }
    }
  }

  group "clean" {
    depends_on {
      group     = "load"
      condition = "finished"
    }

    task "clean" {
      driver = "raw_exec"

      config {
        command = "/bin/sh"
        args    = ["-c", "echo cleaning up"]
      }
    }
  }
}
