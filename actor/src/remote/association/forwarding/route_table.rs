//! [`RouteTable`]: resolves forwarded references, and dials the hosts that are not connected.

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::Forwarding;
use super::claims::Start;
use super::introductions::{Host, Origin, Process};
use super::route::{Route, Switch};
use crate::remote::association::hop::Hop;
use crate::remote::association::imports::Import;
use crate::remote::association::target::Target;
use crate::remote::association::{Association, MAX_ACTORS};
use crate::remote::wire::ExportId;

/// The first and the longest delay between attempts to connect to a host.
const MIN_DIAL_DELAY: Duration = Duration::from_secs(1);
const MAX_DIAL_DELAY: Duration = Duration::from_mins(1);

/// How long a route without a relay waits for its host. By default, a peer is lost after as long.
const GIVE_UP_AFTER: Duration = Duration::from_secs(10);

/// The maximum number of hosts that are dialed at once. A node has no room for more peers.
const MAX_DIALED_HOSTS: usize = 1_000;

/// The hosts that are connected, and the routes to the others.
#[derive(Default)]
pub(super) struct RouteTable {
    connected: BTreeMap<Process, Weak<Association>>,
    /// Each entry has a task, which removes it once it has no routes.
    dialed: BTreeMap<Process, DialedHost>,
    is_closed: bool,
}

struct DialedHost {
    /// The latest introduction, because a forwarder may know a better address than earlier ones.
    host: Arc<Host>,
    /// The routes, by the export ID that they will claim.
    routes: BTreeMap<ExportId, Entry>,
    /// Ends the delay before the next attempt.
    hurry: Arc<Notify>,
}

struct Entry {
    /// Dropping a route locks the table, so none may be dropped under that lock.
    route: Weak<Route>,
    import: Arc<Import>,
    relay_lost_at: Option<Instant>,
}

impl DialedHost {
    fn routes_to(&self, number: u64) -> impl Iterator<Item = &Entry> {
        let ids = ExportId::all_with(number);
        self.routes.range(ids).map(|(_, entry)| entry)
    }
}

impl Forwarding {
    /// Returns the way to the actor at `origin`, which a peer has forwarded with `relay`.
    ///
    /// References with the same grant share one path, so that they keep their messages in order.
    pub(in crate::remote) fn resolve(self: &Arc<Self>, origin: &Origin, relay: Hop) -> Target {
        let mut table = self.routes.lock();

        let connected = table.connected.get(&origin.host.process);
        if let Some(association) = connected.and_then(Weak::upgrade) {
            return Target::Direct(self.claim_at_once(&association, origin, relay));
        }

        let Some(dialed) = self.start_dialing(&mut table, &origin.host) else {
            return Target::Direct(relay);
        };

        let fingerprint = relay.import.fingerprint;
        let same_grant = dialed
            .routes_to(origin.number)
            .filter(|entry| entry.import.is_granted(origin.key, fingerprint))
            .find_map(|entry| entry.route.upgrade());
        if let Some(route) = same_grant {
            return Target::Forwarded(route);
        }

        let same_actor = dialed.routes_to(origin.number).next();
        let id = same_actor.map_or_else(|| self.environment.next_id(), |entry| entry.import.id);
        let import = relay
            .import
            .behind_relay(id, origin, self.environment.random());

        let route = Route::new(self, import, relay);
        let entry = Entry {
            route: Arc::downgrade(&route),
            import: Arc::clone(&route.import),
            relay_lost_at: None,
        };
        dialed.routes.insert(route.import.export_id, entry);
        drop(table);

        route.watch_relay();
        Target::Forwarded(route)
    }

    /// Returns a hop to the actor at `origin` on its connected host, or `relay` at the limit.
    fn claim_at_once(&self, association: &Arc<Association>, origin: &Origin, relay: Hop) -> Hop {
        let mut imports = association.imports.lock();
        let fingerprint = relay.import.fingerprint;
        if let Some(import) = imports.share(origin.number, origin.key, fingerprint) {
            return Hop::counted(association, import);
        }

        if imports.len() >= MAX_ACTORS {
            return relay;
        }

        let id = imports
            .id_of_same_actor(origin.number, &relay.import.recipient.path)
            .unwrap_or_else(|| self.environment.next_id());
        let origin = Origin {
            host: association
                .host()
                .unwrap_or_else(|| Arc::clone(&origin.host)),
            ..*origin
        };
        let import = relay
            .import
            .behind_relay(id, &origin, self.environment.random());

        let relay = Some(Arc::new(relay));
        association.claim(&mut imports, &Arc::new(import), relay, Start::AtOnce)
    }

    /// Returns the entry for `host`, and starts its task if it is new. Returns `None` if this node
    /// dials no more hosts.
    fn start_dialing<'a>(
        self: &Arc<Self>,
        table: &'a mut RouteTable,
        host: &Arc<Host>,
    ) -> Option<&'a mut DialedHost> {
        if !table.dialed.contains_key(&host.process) {
            if table.is_closed || table.dialed.len() >= MAX_DIALED_HOSTS {
                return None;
            }

            let task = dial_until_unused(Arc::downgrade(self), host.process.clone());
            let runtime = self.environment.runtime()?;
            self.environment.spawner.spawn(runtime, Box::pin(task));
        }

        let dialed = table.dialed.entry(host.process.clone());
        let dialed = dialed.or_insert_with(|| DialedHost {
            host: Arc::clone(host),
            routes: BTreeMap::new(),
            hurry: Arc::default(),
        });
        dialed.host = Arc::clone(host);
        Some(dialed)
    }

    /// Switches all routes to `host` to `association`.
    pub(super) fn handle_connected(&self, host: &Process, association: &Arc<Association>) {
        let mut table = self.routes.lock();
        table
            .connected
            .insert(host.clone(), Arc::downgrade(association));

        let Some(dialed) = table.dialed.get_mut(host) else {
            return;
        };

        let mut imports = association.imports.lock();
        let switches: Vec<_> = mem::take(&mut dialed.routes)
            .into_values()
            .filter_map(|entry| entry.route.upgrade())
            .map(|route| route.switch(association, &mut imports))
            .collect();
        drop(imports);
        drop(table);

        switches.into_iter().for_each(Switch::finish);
    }

    pub(super) fn handle_disconnected(&self, host: &Process, association: &Arc<Association>) {
        let mut table = self.routes.lock();

        // A new link to the same process can be established before the previous one is dropped.
        let current = table.connected.get(host);
        if current.is_some_and(|current| current.ptr_eq(&Arc::downgrade(association))) {
            table.connected.remove(host);
        }
    }

    /// Starts the time within which the route with `import` must reach its host.
    pub(super) fn handle_relay_lost(&self, import: &Import) {
        self.with_host_of(import, |dialed| {
            let entry = dialed.routes.get_mut(&import.export_id)?;
            entry.relay_lost_at = Some(Instant::now());
            dialed.hurry.notify_one();
            Some(())
        });
    }

    /// Forgets the route with `import`. Returns `false` if it has switched, or was given up.
    pub(super) fn remove_route(&self, import: &Import) -> bool {
        self.with_host_of(import, |dialed| dialed.routes.remove(&import.export_id))
            .is_some()
    }

    /// Returns the imports of the other routes to the same actor as `import`.
    pub(super) fn siblings(&self, import: &Import) -> Vec<Arc<Import>> {
        let siblings = self.with_host_of(import, |dialed| {
            let others = dialed
                .routes_to(import.export_id.number)
                .filter(|entry| entry.import.export_id != import.export_id);
            Some(others.map(|entry| Arc::clone(&entry.import)).collect())
        });

        siblings.unwrap_or_default()
    }

    fn with_host_of<T>(
        &self,
        import: &Import,
        f: impl FnOnce(&mut DialedHost) -> Option<T>,
    ) -> Option<T> {
        let host = &import.origin.as_ref()?.host.process;
        f(self.routes.lock().dialed.get_mut(host)?)
    }

    /// Returns what the task of `host` needs for another attempt, or removes its unused entry.
    fn next_attempt(&self, host: &Process) -> Option<(Arc<Host>, Arc<Notify>)> {
        let mut table = self.routes.lock();
        let dialed = table.dialed.get(host)?;
        if dialed.routes.is_empty() {
            table.dialed.remove(host);
            return None;
        }

        Some((Arc::clone(&dialed.host), Arc::clone(&dialed.hurry)))
    }

    /// Ends the routes to `host` that have waited too long. Returns whether others still wait.
    fn give_up_overdue(&self, host: &Process) -> bool {
        let mut table = self.routes.lock();
        let Some(DialedHost { routes, .. }) = table.dialed.get_mut(host) else {
            return false;
        };

        let is_overdue = |lost_at: Instant| lost_at.elapsed() >= GIVE_UP_AFTER;
        let overdue: Vec<_> = routes
            .extract_if(.., |_, entry| entry.relay_lost_at.is_some_and(is_overdue))
            .map(|(_, entry)| entry)
            .collect();
        let is_awaited = routes.values().any(|entry| entry.relay_lost_at.is_some());
        drop(table);

        give_up(overdue);
        is_awaited
    }

    pub(super) fn close_routes(&self) {
        let dialed = {
            let mut table = self.routes.lock();
            table.is_closed = true;
            mem::take(&mut table.dialed)
        };

        for dialed in dialed.into_values() {
            dialed.hurry.notify_one();
            give_up(dialed.routes.into_values());
        }
    }
}

fn give_up(entries: impl IntoIterator<Item = Entry>) {
    for route in entries
        .into_iter()
        .filter_map(|entry| entry.route.upgrade())
    {
        route.give_up();
    }
}

/// Dials `host` for as long as routes wait for it. The connection itself switches them.
async fn dial_until_unused(forwarding: Weak<Forwarding>, process: Process) {
    let mut delay = MIN_DIAL_DELAY;

    while let Some(forwarding) = forwarding.upgrade()
        && let Some((host, hurry)) = forwarding.next_attempt(&process)
    {
        (forwarding.dial)(host).await;

        if forwarding.give_up_overdue(&process) {
            delay = MIN_DIAL_DELAY;
        }
        drop(forwarding);

        let _ = timeout(delay, hurry.notified()).await;
        delay = MAX_DIAL_DELAY.min(2 * delay);
    }
}
