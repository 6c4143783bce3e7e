# A WebAssembly program that prints a line and ends.
job "wasm" {
  type = "batch"

  group "hello" {
    task "hello" {
      driver = "wasm"

      config {
        module = "local/hello.wat"
      }

      # The module in text format. For a compiled one, use `artifact { source = "https://…/app.wasm" }` instead.
      template {
        destination = "local/hello.wat"
        data        = <<-EOT
          (module
            (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
            (memory (export "memory") 1)
            ;; One iovec: 23 bytes at address 16.
            (data (i32.const 0) "\10\00\00\00\17\00\00\00")
            (data (i32.const 16) "hello from WebAssembly\n")
            (func (export "_start")
              (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))
        EOT
      }

      resources {
        cpu    = 50
        memory = 64
      }
    }
  }
}
