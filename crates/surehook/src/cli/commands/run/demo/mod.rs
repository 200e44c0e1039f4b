//! `surehook demo`: starts a real server and receiver, pushes to a new repository, and prints a timeline up to the
//! finished build. It then lists that push beside one that fails, and one whose receiver builds nothing.

mod client;
mod faulty;
mod results;
mod timeline;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Arg, Args};
use secrecy::{ExposeSecret as _, SecretString};
use surehook_app::access::sessions;
use surehook_app::access::tokens::{self, CreateToken};
use surehook_app::builds::statuses::Reporter;
use surehook_app::endpoints::EndpointPatch;
use surehook_app::repositories::{self, CreateRepository, RepositorySummary};
use surehook_app::wording::shell_quote;
use surehook_app::{App, AppError, ErrorKind};
use surehook_capture::repository::hosted::Storage;
use surehook_core::config::file::Config;
use surehook_core::model::endpoints::filter::RefFilter;
use surehook_outbox::model::endpoint::EndpointChange;
use surehook_outbox::model::scope::Scope;
use surehook_outbox::store::endpoints::endpoint_rows;
use surehook_outbox::store::operate::database_time;
use surehook_receiver::reports::{CONTEXT, ReportSettings};
use surehook_receiver::runner::RunnerCommand;
use surehook_receiver::{BODY_BYTES_MAX, LOG_BYTES_MAX, Receiver, ReceiverSettings};
use surehook_runtime::Database;
use surehook_webhook::secret::Secret;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use url::Url;
use uuid::Uuid;

use self::client::{Login, SILENT_BRANCH};
use self::timeline::Sources;
use crate::cli::client::connect::{Connected, connect_receive, connect_service, data_dir};
use crate::cli::commands::check::dashboard;
use crate::cli::globals::{Globals, start_logs_quietly};
use crate::cli::output::CliError;
use crate::cli::signals::Signals;
use crate::server::{ServeSettings, Server};

/// The demo's address, if it is free.
const LISTEN: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8080);
/// How long to wait for the build.
const BUILD_WITHIN: Duration = Duration::from_secs(60);

/// Options of `demo`.
#[derive(Clone, Debug, Args)]
#[command(after_help = "Examples:\n  \
    surehook demo                 pushes once, then keeps serving your own pushes\n  \
    surehook demo --once          exits after the build, with 0 only if it succeeded")]
// `--listen` has no field, because `Configuration` holds its value.
#[command(arg = demo_listen())]
pub(crate) struct DemoArgs {
    /// Exit after the build
    #[arg(long)]
    pub once: bool,
}

/// Runs the demo. With `once` it exits after the build. The exit code is 0 only if the build succeeded.
pub(crate) async fn run(mut globals: Globals, DemoArgs { once }: DemoArgs) -> Result<ExitCode, CliError> {
    start_logs_quietly(&globals)?;
    let mut signals = Signals::listen()?;
    let data = globals.data.take().unwrap_or_else(surehook_core::config::demo_data_dir);
    globals.data = Some(data.clone());
    println!("surehook demo: git push, and the webhook arrives.\n");
    step("PostgreSQL", &describe_database(&globals, &data));
    let begun = Instant::now();
    let connected = connect_service(&globals, &Config::default().database).await?;
    let receiving = connect_receive(&globals).await?;
    step("", &format!("ready after {:.1} s", begun.elapsed().as_secs_f64()));
    let outcome = tokio::select! {
        outcome = Demo::play(&connected, &receiving, &globals, once) => outcome,
        () = signals.next() => Ok((ExitCode::FAILURE, None)),
    };
    let (code, mut demo) = match outcome {
        Ok(outcome) => outcome,
        Err(error) => {
            receiving.close().await;
            connected.close().await;
            return Err(error);
        }
    };
    if !once && demo.is_some() {
        signals.next().await;
        println!("\nStopping …");
    }
    if let Some(demo) = &mut demo {
        demo.stop(&connected.database).await;
    }
    receiving.close().await;
    connected.close().await;
    Ok(code)
}

fn describe_database(globals: &Globals, data: &Path) -> String {
    match &globals.database_url {
        Some(_) => "connecting to --database-url".into(),
        None => format!("starting the embedded server in {}", data.display()),
    }
}

/// A running demo.
struct Demo {
    server: Server,
    receiver: Option<Receiver>,
    receiver_stop: CancellationToken,
    faulty_receivers: JoinSet<()>,
    endpoints: [String; 3],
    token_id: Uuid,
}

impl Demo {
    /// Sets everything up, pushes, and follows the push.
    async fn play(
        connected: &Connected,
        receiving: &Connected,
        globals: &Globals,
        once: bool,
    ) -> Result<(ExitCode, Option<Self>), CliError> {
        let database = &connected.database;
        let data = &data_dir(globals);
        let server = start_server(database, data, globals.configuration.demo_listen, once).await?;
        let address = reachable(server.address);
        step("server", &format!("http://{address}"));
        let app = App::new(database.clone()).with_storage(Storage::open(data, database).await?);
        let RepositorySummary { name, repository_id, .. } = create_repository(&app).await?;
        let created = tokens::create(&app, token_request(&name)).await?;
        step("repository", &format!("http://{address}/{name}.git"));
        let secret = surehook_outbox::model::random::generate_secret().map_err(AppError::from)?;
        let secret_text = SecretString::from(secret.expose_text().to_owned());
        let work = data.join("work").join(name.as_str());
        let statuses = Reporter::authenticate(&app, &created.token).await?;
        let token = SecretString::from(created.token);
        let receiver_stop = CancellationToken::new();
        let login = Login::write(&work.with_extension("login"), address, name.as_str(), &token)?;
        let api = (address, &token);
        let receiver = start_receiver(&receiving.database, data, secret, &login, api, receiver_stop.clone()).await?;
        let mut faulty_receivers = JoinSet::new();
        let faulty = faulty::start(&mut faulty_receivers, receiver_stop.clone()).await?;
        let names = [name.clone(), format!("{name}-flaky"), format!("{name}-silent")];
        let [building, flaky, silent] =
            add_endpoints(database, &names, repository_id, [receiver.address(), faulty], secret_text).await?;
        select_branches_and_builds(&app, &names).await?;
        let demo = Self {
            server,
            receiver: Some(receiver),
            receiver_stop,
            faulty_receivers,
            endpoints: names,
            token_id: created.metadata.token_id,
        };

        let commit = client::commit(&work, &login).await?;
        let pushed_at = database_time(database).await?;
        client::push(&work).await?;
        let accepted_at = database_time(database).await?;
        let inbox = &receiving.database;
        let repository = name.as_str();
        let sources = Sources {
            outbox: database,
            inbox,
            statuses,
            repository,
            repository_id,
            commit: &commit,
            endpoints: [building, flaky],
        };
        let progress = sources.follow(BUILD_WITHIN).await?;
        print!("{}", progress.render(pushed_at, accepted_at, &commit));
        let built = Box::pin(conclude(&app, progress.is_built(), &work, repository, silent)).await?;
        if !once {
            let link = sessions::create_link(&app, Some(format!("http://{address}"))).await?;
            println!("\n{}\n\n{}", dashboard::invitation(&link), next_steps(&work, globals));
        }
        Ok((if built { ExitCode::SUCCESS } else { ExitCode::FAILURE }, Some(demo)))
    }

    /// Also removes the endpoints, so that later pushes are not queued for receivers that no longer exist.
    async fn stop(&mut self, database: &Database) {
        for endpoint in &self.endpoints {
            if let Err(error) = endpoint_rows::remove(database, endpoint).await {
                tracing::warn!(%error, "cannot remove the demo's endpoint");
            }
        }
        if let Err(error) = tokens::revoke(&App::new(database.clone()), self.token_id).await {
            tracing::warn!(%error, "cannot revoke the demo's token");
        }
        self.receiver_stop.cancel();
        self.faulty_receivers.shutdown().await;
        if let Some(receiver) = self.receiver.take()
            && let Err(error) = receiver.join().await
        {
            tracing::warn!(%error, "the receiver did not stop cleanly");
        }
        self.server.stop().await;
    }
}

/// After the first push, makes two that go wrong, and lists all. Returns whether everything went as intended.
async fn conclude(app: &App, is_built: bool, work: &Path, repository: &str, silent: Uuid) -> Result<bool, CliError> {
    if is_built {
        println!("\n  After two more pushes:\n");
        client::push_branches(work).await?;
        if results::show(app, repository, silent, BUILD_WITHIN).await? {
            println!("\nEach push has a result, and the receiver that built nothing was caught.");
            return Ok(true);
        }
    }
    println!("\nA build did not end as intended. For details, run the demo with SUREHOOK_LOG=info.");
    Ok(false)
}

/// Unless an address is chosen, an interactive demo uses the default port if it is free.
async fn start_server(
    database: &Database,
    data: &Path,
    chosen: Option<SocketAddr>,
    once: bool,
) -> Result<Server, CliError> {
    let any = SocketAddr::from((LISTEN.ip(), 0));
    let is_free = || std::net::TcpListener::bind(LISTEN).is_ok();
    let listen = chosen.unwrap_or_else(|| if !once && is_free() { LISTEN } else { any });
    let public_url = if listen.port() == 0 { String::new() } else { format!("http://{}", reachable(listen)) };
    let mut config = Config { public_url, ..Config::default() };
    // Shortens the wait for the alert.
    config.alerts.every_s = 1;
    let settings = ServeSettings { listen, database: database.clone(), data: data.to_owned(), watchdog: None, config };
    Ok(Server::start(settings).await?)
}

/// The address at which this machine reaches a listener. Browsers refuse `0.0.0.0`.
fn reachable(listen: SocketAddr) -> SocketAddr {
    match listen.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => (Ipv4Addr::LOCALHOST, listen.port()).into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => (Ipv6Addr::LOCALHOST, listen.port()).into(),
        _ => listen,
    }
}

async fn create_repository(app: &App) -> Result<RepositorySummary, CliError> {
    for number in 1u32.. {
        let name = if number == 1 { "demo".to_owned() } else { format!("demo-{number}") };
        match repositories::create(app, CreateRepository { name, object_format: None }).await {
            Ok(created) => return Ok(created.value.summary),
            Err(error) if error.kind == ErrorKind::Conflict => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(CliError::new("There are too many demo repositories.", "Choose another directory with --data."))
}

/// A token that can push to the demo's repository and report its builds.
fn token_request(repository: &str) -> CreateToken {
    let own = vec![repository.to_owned()];
    CreateToken { note: Some("demo".to_owned()), push: own.clone(), status: own, ..CreateToken::default() }
}

async fn start_receiver(
    database: &Database,
    data: &Path,
    secret: Secret,
    login: &Login,
    (server, token): (SocketAddr, &SecretString),
    stop: CancellationToken,
) -> Result<Receiver, CliError> {
    let broken =
        |error: String| CliError::new(format!("The receiver cannot start: {error}."), "Stop any other running demo.");
    let listener = TcpListener::bind((LISTEN.ip(), 0)).await.map_err(|error| broken(error.to_string()))?;
    let address = listener.local_addr().map_err(|error| broken(error.to_string()))?;
    let url = |text: String| Url::parse(&text).map_err(|error| broken(error.to_string()));
    let authorization = http::HeaderValue::try_from(format!("Bearer {}", token.expose_secret()));
    let reports = ReportSettings {
        api_url: url(format!("http://{server}/api/v3"))?,
        authorization: authorization.map_err(|error| broken(error.to_string()))?,
        context: CONTEXT.into(),
        public_url: Some(url(format!("http://{address}/"))?),
    };
    let settings = ReceiverSettings {
        listener,
        database: database.clone(),
        data_dir: data.to_owned(),
        secrets: secret.into(),
        exec: client::build_command(login).into(),
        jobs: 2,
        accept_untimed: false,
        body_bytes_max: BODY_BYTES_MAX,
        timeout: Some(BUILD_WITHIN),
        log_bytes_max: LOG_BYTES_MAX,
        runner: RunnerCommand::current_exe().map_err(|error| broken(error.to_string()))?,
        filter: RefFilter::default(),
        prune_after: None,
        reports: Some(reports),
    };
    Receiver::start(settings, stop).await.map_err(|error| broken(error.to_string()))
}

/// Adds the endpoints of the receiver that builds, the flaky one and the silent one.
async fn add_endpoints(
    database: &Database,
    names: &[String; 3],
    repository_id: Uuid,
    [building, faulty]: [SocketAddr; 2],
    secret: SecretString,
) -> Result<[Uuid; 3], CliError> {
    let to = |url: String| EndpointChange {
        url: Some(url),
        scope: Some(Scope::Aggregate(repository_id.to_string())),
        allow_private: Some(true),
        ..EndpointChange::default()
    };
    let changes = [
        EndpointChange { secret: Some(secret), ..to(format!("http://{building}/")) },
        to(format!("http://{faulty}/flaky")),
        to(format!("http://{faulty}/silent")),
    ];
    let roles = [
        "builds a push, and reports its status".to_owned(),
        format!("fails {} times for every push to main, then recovers", faulty::FAILURES),
        format!("gets the branch {SILENT_BRANCH}, responds with 200 and builds nothing\n"),
    ];
    let mut ids = [Uuid::nil(); 3];
    for (index, settings) in changes.into_iter().enumerate() {
        ids[index] =
            endpoint_rows::add(&database.session().await?, &names[index], "native", settings).await?.endpoint_id;
        step("endpoint", &format!("{}: {}", names[index], roles[index]));
    }
    Ok(ids)
}

/// Sends one branch only to the silent receiver, so that other pushes can pass.
async fn select_branches_and_builds(app: &App, names: &[String; 3]) -> Result<(), CliError> {
    let patterns = [format!("!{SILENT_BRANCH}"), "main".to_owned(), SILENT_BRANCH.to_owned()];
    let builds = [
        EndpointPatch { expect_status: Some(CONTEXT.into()), ..EndpointPatch::default() },
        EndpointPatch::default(),
        EndpointPatch { expect_status: Some("ci/silent".into()), expect_within_s: Some(1), ..EndpointPatch::default() },
    ];
    for ((name, pattern), builds) in names.iter().zip(patterns).zip(builds) {
        let patch = EndpointPatch { branches: Some(vec![pattern]), ..builds };
        Box::pin(surehook_app::endpoints::update(app, name, patch)).await?;
    }
    Ok(())
}

fn step(label: &str, text: &str) {
    println!("  {label:<12}{text}");
}

fn next_steps(work: &Path, globals: &Globals) -> String {
    // The commands run in another terminal and another directory.
    let absolute = |path: &Path| shell_quote(std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
    let work = absolute(work);
    let mut options = format!("--data {}", absolute(&data_dir(globals)));
    if globals.config.is_some() {
        options += " --config /dev/null";
    }
    if let Some(schema) = &globals.schema {
        options += &format!(" --schema {}", shell_quote(Path::new(&schema.to_string())));
    }
    // The URL is not printed, because it may contain a password.
    let condition =
        if globals.database_url.is_some() { ", with SUREHOOK_DATABASE_URL set to this database" } else { "" };
    let program = std::env::current_exe().unwrap_or_else(|_| PathBuf::from("surehook"));
    let program = shell_quote(&program);
    format!(
        "Push a commit of your own from another terminal:\n\n    cd {work}\n    git commit --allow-empty -m 'my own push' && git push\n\n\
         Watch it in the dashboard, or inspect the deliveries and the build{condition}:\n\n    {program} {options} delivery list\n    {program} {options} receive list\n\n\
         Press Ctrl-C to stop the demo."
    )
}

fn demo_listen() -> Arg {
    Arg::new("listen")
        .long("listen")
        .value_name("ADDRESS")
        .value_parser(surehook_core::config::input::listen_address)
        .help("Address of the server and its dashboard [default: 127.0.0.1:8080, or else a free port]")
}
