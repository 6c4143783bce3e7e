//! PostgreSQL, Redis and nginx with the drivers `exec` and `docker`, and their data in a host volume.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use orch_tests::engine::Engine;
use orch_tests::{Agent, Cluster, Role, address, cli, http, wait_for};

use super::SOON;

/// Files of the container image.
const FILES: [&str; 6] = [
    "/usr/lib/postgresql",
    "/usr/share/postgresql",
    "/usr/share/zoneinfo",
    "/usr/bin/redis-server",
    "/usr/sbin/nginx",
    "/usr/share/nginx",
];
const IMAGE: &str = "orch/programs:1";

const DATABASE: &str = r#"
          set -e
          cd /usr/lib/postgresql/*/bin
          if [ ! -s /data/db/PG_VERSION ]; then
            ./initdb -D /data/db -U shop --auth=trust --no-sync --locale=C -E UTF8
            echo "host all all all trust" >> /data/db/pg_hba.conf
          fi
          exec ./postgres -D /data/db -c listen_addresses='*' -c port=$NOMAD_PORT_db -c unix_socket_directories=/tmp
"#;
const CACHE: &str = r#"
          mkdir -p /data/cache
          exec redis-server --port $NOMAD_PORT_cache --bind 0.0.0.0 --protected-mode no --dir /data/cache --appendonly yes
"#;
const PAGES: &str = r#"
          cat > /tmp/nginx.conf <<END
          daemon off;
          pid /tmp/nginx.pid;
          events {}
          http {
            access_log off;
            client_body_temp_path /tmp/body;
            proxy_temp_path /tmp/proxy;
            fastcgi_temp_path /tmp/fastcgi;
            uwsgi_temp_path /tmp/uwsgi;
            scgi_temp_path /tmp/scgi;
            server {
              listen $NOMAD_PORT_pages;
              root /data/pages;
            }
          }
          END
          exec nginx -e stderr -c /tmp/nginx.conf
"#;

fn job(driver: &str) -> String {
    let in_container = driver == "docker";
    let port = |label: &str, number: u16| {
        let to = if in_container { format!("to = {number}") } else { String::new() };
        format!("      port \"{label}\" {{ {to} }}\n")
    };
    let ports = [port("db", 5432), port("cache", 6379), port("pages", 8080)].concat();
    let task = |name: &str, port: &str, script: &str| {
        let config = format!("image = \"{IMAGE}\"\n        ports = [\"{port}\"]");
        let config = if in_container { config } else { String::new() };
        format!(
            r#"
    task "{name}" {{
      driver = "{driver}"
      user   = "nobody"
      config {{
        {config}
        command = "/bin/sh"
        args    = ["/local/start"]
      }}
      template {{
        destination = "local/start"
        data        = <<-START{script}        START
      }}
      volume_mount {{
        volume      = "data"
        destination = "/data"
      }}
      resources {{
        cpu    = 200
        memory = 256
      }}
    }}
"#
        )
    };
    let tasks =
        [task("database", "db", DATABASE), task("cache", "cache", CACHE), task("pages", "pages", PAGES)].concat();
    format!(
        r#"
job "shop" {{
  group "shop" {{
    network {{
{ports}    }}
    volume "data" {{
      type   = "host"
      source = "{driver}"
    }}
{tasks}  }}
}}
"#
    )
}

#[test]
fn postgresql_redis_and_nginx_keep_their_data_through_restarts_and_replacements() {
    let engine = Engine::start();
    engine.enter_network();
    engine.image_of(IMAGE, &FILES);
    let cluster = Cluster::empty();
    let drivers = ["exec", "docker"];
    let mut volumes = String::new();
    for driver in drivers {
        let directory = cluster.dir().join(driver);
        fs::create_dir_all(directory.join("pages")).unwrap();
        fs::write(directory.join("pages/index.html"), format!("a page for {driver}\n")).unwrap();
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o777)).unwrap();
        volumes.push_str(&format!("  host_volume \"{driver}\" {{ path = \"{}\" }}\n", directory.display()));
    }
    let mut agent = cluster.agent("both", address::claim(), Role::Both, &volumes);
    agent.configure(&engine.agent_hcl());
    agent.start();
    agent.api().wait_nodes(1, SOON);

    for driver in drivers {
        cluster.run_job_on(&agent, &job(driver));
        let first = Shop::wait_up(&agent);
        first.sql("create table sold (what text)");
        let mut sold = 0;
        let mut sell = |shop: &Shop| {
            shop.sql("insert into sold values ('a thing')");
            shop.redis(&["incr", "sold"]);
            sold += 1;
            assert_eq!(shop.sql("select count(*) from sold"), format!("{sold}\n"), "{driver}");
            assert_eq!(shop.redis(&["get", "sold"]), format!("{sold}\n"), "{driver}");
            assert_eq!(shop.page().unwrap(), format!("a page for {driver}\n"));
        };
        sell(&first);
        agent.cli().ok(["alloc", "restart", &first.alloc]);
        sell(&Shop::wait_up(&agent));
        agent.cli().ok(["alloc", "stop", &first.alloc]);
        let second = Shop::wait_up(&agent);
        assert_ne!(second.alloc, first.alloc, "{driver}: the stopped allocation was not replaced");
        sell(&second);
        agent.cli().ok(["job", "stop", "-purge", "shop"]);
    }
}

/// The addresses of the three programs.
struct Shop {
    alloc: String,
    db: SocketAddr,
    cache: SocketAddr,
    pages: SocketAddr,
}

impl Shop {
    /// Waits until all programs of the job respond.
    #[track_caller]
    fn wait_up(agent: &Agent) -> Self {
        let api = agent.api();
        wait_for("every program responds", SOON, || {
            let allocs = api.allocs("shop")?;
            let running = allocs.iter().find(|alloc| alloc.runs()).with_context(|| {
                let logs = |id| ["database", "cache", "pages"].map(|task| logs(agent, id, task)).concat();
                let status = |id| agent.cli().run(["alloc", "status", id]).stdout;
                allocs
                    .iter()
                    .map(|alloc| format!("{alloc}\n{}{}", status(&alloc.id), logs(&alloc.id)))
                    .collect::<String>()
            })?;
            let port = |label: &str| api.port(&running.id, label);
            let shop =
                Self { alloc: running.id.clone(), db: port("db")?, cache: port("cache")?, pages: port("pages")? };
            let database = shop.run("psql", &["-U", "shop", "postgres", "-c", "select"], shop.db);
            ensure!(database.status == Some(0), "{database:?}\n{}", logs(agent, &running.id, "database"));
            let cache = shop.run("redis-cli", &["ping"], shop.cache);
            ensure!(cache.stdout == "PONG\n", "{cache:?}\n{}", logs(agent, &running.id, "cache"));
            shop.page().with_context(|| logs(agent, &running.id, "pages"))?;
            Ok(shop)
        })
    }

    fn run(&self, program: &str, args: &[&str], at: SocketAddr) -> cli::Output {
        let ip = at.ip().to_string();
        let port = at.port().to_string();
        cli::output(Command::new(program).args(["-h", &ip, "-p", &port]).args(args))
    }

    #[track_caller]
    fn sql(&self, statement: &str) -> String {
        let output = self.run("psql", &["-U", "shop", "postgres", "-Atqc", statement], self.db);
        assert_eq!(output.status, Some(0), "{output:?}");
        output.stdout
    }

    #[track_caller]
    fn redis(&self, command: &[&str]) -> String {
        let output = self.run("redis-cli", command, self.cache);
        assert_eq!(output.status, Some(0), "{output:?}");
        output.stdout
    }

    fn page(&self) -> Result<String> {
        http::get(self.pages, "/", SOON)
    }
}

/// The last log lines of a task, for the messages of failed tests.
fn logs(agent: &Agent, alloc: &str, task: &str) -> String {
    let log = agent.cli().run(["alloc", "logs", "-stderr", "-tail", "-n", "20", alloc, task]);
    format!("log of {task}: {}{}", log.stdout, log.stderr)
}
