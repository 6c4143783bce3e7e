# A web server on the node's JVM. The agent needs `plugin "java" {}`.
job "java" {
  group "web" {
    network {
      port "http" {}
    }

    task "server" {
      driver = "java"

      config {
        # A JDK runs source files. For a built program, write `jar_path = "local/app.jar"` and an `artifact` block.
        class       = "local/Hello.java"
        jvm_options = ["-Xmx64m", "-XX:TieredStopAtLevel=1"]
        args        = ["${NOMAD_IP_http}", "${NOMAD_PORT_http}"]
      }

      template {
        destination = "local/Hello.java"
        data        = <<-EOT
          import com.sun.net.httpserver.HttpServer;
          import java.net.InetSocketAddress;

          class Hello {
            public static void main(String[] args) throws Exception {
              var server = HttpServer.create(new InetSocketAddress(args[0], Integer.parseInt(args[1])), 0);
              server.createContext("/", exchange -> {
                var body = ("hello from Java, as " + System.getProperty("user.name") + "\n").getBytes();
                exchange.sendResponseHeaders(200, body.length);
                exchange.getResponseBody().write(body);
                exchange.close();
              });
              server.start();
            }
          }
        EOT
      }

      resources {
        cpu    = 100
        memory = 256
      }
    }
  }
}
