//! The facts about a kind of forge on which the code above this crate decides. Pure.

/// What a kind of forge has and does. Each dialect defines one.
pub struct Profile {
    /// Its name for people.
    pub label: &'static str,
    /// The address of the hosted service, if there is an obvious one.
    pub default_url: Option<&'static str>,
    /// Whether an organization can be inside another.
    pub has_subgroups: bool,
    /// Whether its API lists the deliveries of a webhook, and repeats them on request.
    pub redelivers_hooks: bool,
    /// Whether it lists the temporary forks of security advisories like other repositories.
    pub has_advisory_forks: bool,
    /// Whether it redirects a transferred repository's former name, even if the token cannot see the repository.
    pub redirects_former_names: bool,
    /// Whether a route of its API describes the token.
    pub has_token_route: bool,
    /// Whether an app's id and private key can take the place of a token.
    pub has_apps: bool,
    /// Whether a rate limit that its API reports can also apply to Git.
    pub limits_git_with_api: bool,
    /// If each repository needs its own request for pull requests, each this many add one interval between comparisons.
    pub compared_repositories_per_interval: usize,
    /// The scopes of a token that can follow an organization.
    pub token_scopes: &'static str,
    /// What a token needs to see private repositories.
    pub visibility_advice: &'static str,
    /// What a credential needs to read builds and pull requests, in whole sentences.
    pub results_permission: &'static str,
    /// In the address of a pull request's page, the part between the repository and the number.
    pub pull_request_path: &'static str,
    /// Its webhooks.
    pub hooks: HookProfile,
}

/// The webhooks of a kind of forge. Of each list of headers, the first that a request has counts.
pub struct HookProfile {
    pub(crate) event_headers: &'static [&'static str],
    pub(crate) subtype_headers: &'static [&'static str],
    pub(crate) delivery_id_headers: &'static [&'static str],
    pub(crate) event_id_headers: &'static [&'static str],
    /// The events that can change the list of repositories.
    pub(crate) listing_events: &'static [&'static str],
    /// Separated by whitespace.
    pub(crate) relayed_events: &'static str,
    /// The name of the event for pull requests.
    pub pull_request_event: &'static str,
    /// Whether a delivery that somebody repeats in the forge gets a new id.
    pub replays_with_new_id: bool,
    /// Whether it is common for each repository to have its own webhook, so that they fail one by one.
    pub is_often_per_repository: bool,
    /// Whether they can have headers that name the installation, which their bodies do not determine.
    pub has_site_headers: bool,
    /// Whether Git can fetch the commits of any fork from a repository, so that a reported id proves nothing.
    pub shares_commits_with_forks: bool,
    /// The page of a repository's webhooks, below that of the repository.
    pub settings_path: &'static str,
    /// The name of the list from which a person can send a webhook again.
    pub deliveries_page: &'static str,
    /// Where to add the webhook of an organization.
    pub place: fn(org: &str) -> String,
    /// The values to enter besides the URL and the secret, one a line.
    pub form_fields: &'static [&'static str],
    /// The step that allows webhooks to a private host, or to the forge's own machine (`None`), if it needs one.
    pub private_host_step: Option<fn(host: Option<&str>) -> String>,
}

impl HookProfile {
    /// The events of a repository that an endpoint can select, other than ref updates.
    pub fn relayed_events(&'static self) -> impl Iterator<Item = &'static str> {
        self.relayed_events.split_whitespace()
    }
}
