//! Three nodes, or five of which three vote, under a seed. Clocks run fast and slow within the bound, processes pause, messages are lost, repeated, late
//! and out of order, disks and apply jobs are slow, nodes crash and come back with what was durable (sometimes without their log's
//! last batch), links break; logs are truncated, so that followers need snapshots, whose installing is interrupted by
//! crashes; leadership is handed over under load; a shard splits; with five nodes, the voters change all the time. In the end
//! everything heals.
//!
//! Checked all the time: one leader per term; nobody leads in a later term while another node holds a lease (by that
//! node's own clock); every replica applies the same entries, whether from the log or by snapshot. At the end: what was
//! acknowledged is there, and all replicas are equal.

use isochrone_base::codec::{Reader, put_bytes, put_u64};

use super::*;

const RIGHT: ShardId = ShardId(8);
const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn node(i: usize) -> NodeId {
    NodeId(i as u32 + 1)
}

const MS: u64 = 1_000_000;
const TICK: u64 = 100 * MS;

/// A shard's state: everything that was applied.
#[derive(Clone, Default, PartialEq, Debug)]
struct Image {
    applied: LogIndex,
    /// Counts changes of the members.
    epoch: u64,
    members: Members,
    entries: Vec<(LogIndex, Term, Bytes)>,
}

impl Image {
    fn born(members: Members, epoch: u64) -> Image {
        Image { applied: INIT_INDEX, epoch, members, entries: Vec::new() }
    }

    fn has_split(&self) -> bool {
        self.entries.iter().any(|(.., p)| p.as_ref() == b"split")
    }

    fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        put_u64(&mut out, self.applied);
        put_u64(&mut out, self.epoch);
        self.members.encode(&mut out);
        for (index, term, payload) in &self.entries {
            put_u64(&mut out, *index);
            put_u64(&mut out, *term);
            put_bytes(&mut out, payload);
        }
        out.into()
    }

    fn decode(bytes: Bytes) -> Image {
        let mut r = Reader::new(bytes);
        let (applied, epoch) = (r.u64().unwrap(), r.u64().unwrap());
        let members = Members::decode(&mut r).unwrap();
        let mut image = Image { applied, epoch, members, entries: Vec::new() };
        while r.remaining() > 0 {
            image.entries.push((r.u64().unwrap(), r.u64().unwrap(), r.bytes().unwrap()));
        }
        image
    }
}

struct Source(Option<Bytes>);

impl SnapshotSource for Source {
    fn next_chunk(&mut self, _: usize) -> Result<Option<Bytes>, String> {
        Ok(self.0.take())
    }
}

/// What outlives a process: the engine with its flushed image, and staged snapshots.
#[derive(Default)]
struct Engine {
    state: BTreeMap<ShardId, Image>,
    flushed: BTreeMap<ShardId, Image>,
    staged: BTreeMap<(ShardId, LogIndex), Image>,
    /// The durable mark of an installation that has begun.
    clearing: Option<(ShardId, LogIndex)>,
}

/// What must hold for the whole cluster.
#[derive(Default)]
struct Truth {
    entries: BTreeMap<(ShardId, LogIndex), (Term, Bytes)>,
    leaders: BTreeMap<(ShardId, Term), NodeId>,
    split: bool,
}

impl Truth {
    fn applied(&mut self, seed: u64, shard: ShardId, index: LogIndex, term: Term, payload: &Bytes) {
        self.split |= payload.as_ref() == b"split";
        let known = self.entries.entry((shard, index)).or_insert_with(|| (term, payload.clone()));
        assert_eq!(
            *known,
            (term, payload.clone()),
            "state machines agree: shard {shard} entry {index}, seed {seed}"
        );
    }
}

struct Job {
    shard: ShardId,
    meta: SnapshotMeta,
    done: InstallDone,
    cleared: bool,
}

struct Machine {
    seed: u64,
    node: NodeId,
    engine: Arc<Mutex<Engine>>,
    truth: Arc<Mutex<Truth>>,
    roles: Mutex<BTreeMap<ShardId, Role>>,
    leases: Mutex<BTreeMap<ShardId, (Term, u64)>>,
    jobs: Mutex<Vec<Job>>,
    random: Arc<SplitMix64>,
}

impl StateMachine for Machine {
    fn apply(&self, shard: ShardId, entries: &[CommittedEntry]) -> Result<Vec<NewGroup>, ApplyError> {
        let mut created = Vec::new();
        let mut engine = self.engine.lock().unwrap();
        let engine = &mut *engine;
        for e in entries {
            self.truth.lock().unwrap().applied(self.seed, shard, e.index, e.term, &e.payload);
            let image = engine.state.get_mut(&shard).expect("applied to a shard that is here");
            assert_eq!(e.index, image.applied + 1, "seed {}", self.seed);
            // A split that was asked for twice cuts once.
            let splits = e.payload.as_ref() == b"split" && !image.has_split();
            image.applied = e.index;
            image.entries.push((e.index, e.term, e.payload.clone()));
            if let Some(members) = &e.members {
                (image.members, image.epoch) = (members.clone(), image.epoch + 1);
            }
            let (members, epoch) = (image.members.clone(), image.epoch + 1);
            if splits {
                let born = || Image::born(members, epoch);
                let right = engine.state.entry(RIGHT).or_insert_with(born);
                let campaign = matches!(self.roles.lock().unwrap().get(&shard), Some(Role::Leader(_)));
                created.push(NewGroup {
                    shard: RIGHT,
                    members: right.members.clone(),
                    applied: right.applied,
                    applied_term: 0,
                    campaign,
                });
            }
        }
        Ok(created)
    }

    fn holds(&self, shard: ShardId) -> bool {
        self.engine.lock().unwrap().state.contains_key(&shard)
    }

    fn role(&self, shard: ShardId, role: Role) {
        if let Role::Leader(term) = role {
            let mut truth = self.truth.lock().unwrap();
            let leader = *truth.leaders.entry((shard, term)).or_insert(self.node);
            assert_eq!(leader, self.node, "election safety: shard {shard} term {term}, seed {}", self.seed);
        }
        self.leases.lock().unwrap().remove(&shard);
        self.roles.lock().unwrap().insert(shard, role);
    }

    fn lease(&self, shard: ShardId, term: Term, until_ns: u64) {
        assert_eq!(self.roles.lock().unwrap().get(&shard), Some(&Role::Leader(term)), "seed {}", self.seed);
        self.leases.lock().unwrap().insert(shard, (term, until_ns));
    }

    fn snapshot(&self, shard: ShardId) -> Result<Box<dyn SnapshotSource>, String> {
        if self.random.below(8) == 0 {
            return Err("not now".into());
        }
        Ok(Box::new(Source(Some(self.engine.lock().unwrap().state[&shard].encode()))))
    }

    fn install(&self, shard: ShardId, meta: SnapshotMeta, done: InstallDone) {
        self.jobs.lock().unwrap().push(Job { shard, meta, done, cleared: false });
    }

    fn remove(&self, shard: ShardId, done: RemoveDone) {
        let mut engine = self.engine.lock().unwrap();
        engine.state.remove(&shard);
        engine.flushed.remove(&shard);
        drop(engine);
        done(Ok(()));
    }

    fn discard(&self, shard: ShardId, meta: SnapshotMeta) {
        self.engine.lock().unwrap().staged.remove(&(shard, meta.index));
    }

    fn stopped(&self, reason: &str) {
        panic!("{reason}, seed {}", self.seed);
    }
}

impl Machine {
    /// Goes on with what is being installed, a step at a time.
    fn work(&self) {
        let mut jobs = self.jobs.lock().unwrap();
        if jobs.is_empty() || self.random.below(20) != 0 {
            return;
        }
        let mut engine = self.engine.lock().unwrap();
        let job = &mut jobs[0];
        let covered = job.shard == RIGHT && engine.state.get(&SHARD).is_some_and(|left| !left.has_split());
        if !covered && !job.cleared {
            // A crash from here on starts over from the staged file.
            engine.clearing = Some((job.shard, job.meta.index));
            engine.state.remove(&job.shard);
            engine.flushed.remove(&job.shard);
            job.cleared = true;
            return;
        }
        let job = jobs.remove(0);
        let image = engine.staged.remove(&(job.shard, job.meta.index)).expect("it was staged");
        if covered {
            drop(engine);
            return (job.done)(Err("another shard covers its keys".into()));
        }
        let mut truth = self.truth.lock().unwrap();
        for (index, term, payload) in &image.entries {
            truth.applied(self.seed, job.shard, *index, *term, payload);
        }
        assert_eq!((image.applied, &image.members), (job.meta.index, &job.meta.members));
        engine.state.insert(job.shard, image.clone());
        engine.flushed.insert(job.shard, image);
        engine.clearing = None;
        drop((truth, engine));
        let (shard, members) = (job.shard, job.meta.members);
        (job.done)(Ok(NewGroup {
            shard,
            members,
            applied: job.meta.index,
            applied_term: 0,
            campaign: false,
        }));
    }
}

enum Parcel {
    Messages(Bytes),
    Snapshot(ShardId, SnapshotMeta, Bytes, Box<Image>),
}

struct Peer {
    store: Store,
    inbox: Arc<Inbox>,
    handle: Handle,
    machine: Arc<Machine>,
    log: Arc<MemLog>,
    engine: Arc<Mutex<Engine>>,
    pending: Vec<(u64, LogBatch)>,
    /// Apply jobs that have not run, and those that are not reported yet.
    unstarted: Vec<crate::Job>,
    finished: Vec<Finished>,
    /// The log before its last batch.
    before: MemLogState,
    /// Of 1,000: how fast its clock is.
    rate: u64,
    booted: u64,
    next_tick: u64,
    paused_until: u64,
    /// It was told that its log had been truncated.
    recovering: bool,
    /// And some shard is not whole again yet, or not even here.
    still_recovering: bool,
}

impl Peer {
    fn clock(&self, time: u64) -> u64 {
        77 * MS + (time - self.booted) / 1_000 * self.rate
    }

    fn sync(&mut self, cuts: bool) {
        for (number, batch) in self.pending.drain(..) {
            if cuts {
                self.before = self.log.0.lock().unwrap().clone();
            }
            self.log.write(batch);
            self.inbox.push(Event::Durable(Ok(number)));
        }
    }
}

struct World {
    seed: u64,
    random: Arc<SplitMix64>,
    truth: Arc<Mutex<Truth>>,
    time: u64,
    peers: Vec<Peer>,
    parcels: Vec<(u64, usize, usize, Parcel)>,
    broken: BTreeMap<(usize, usize), u64>,
    cuts: bool,
    /// Who shall vote.
    wanted: BTreeSet<NodeId>,
    counts: Counts,
}

#[derive(Default, Debug)]
struct Counts {
    snapshots: u64,
    installed: u64,
    transfers: u64,
    leases: u64,
    cuts: u64,
    stuck: u64,
    /// Changes of members that were applied by somebody.
    changes: u64,
    removed: u64,
}

impl World {
    fn new(seed: u64, nodes: usize) -> World {
        let random = Arc::new(SplitMix64::new(seed));
        let mut world = World {
            seed,
            random: random.clone(),
            truth: Arc::default(),
            time: 0,
            peers: Vec::new(),
            parcels: Vec::new(),
            broken: BTreeMap::new(),
            cuts: random.below(2) == 0,
            wanted: VOTERS.into(),
            counts: Counts::default(),
        };
        for i in 0..nodes {
            let mut engine = Engine::default();
            if i < VOTERS.len() {
                engine.state.insert(SHARD, Image::born(VOTERS.to_vec().into(), 1));
                engine.flushed.clone_from(&engine.state);
            }
            let peer = world.open(i, Arc::default(), Arc::new(Mutex::new(engine)), false);
            world.peers.push(peer);
        }
        world
    }

    fn open(&self, i: usize, log: Arc<MemLog>, engine: Arc<Mutex<Engine>>, recovering: bool) -> Peer {
        let node = node(i);
        let machine = Arc::new(Machine {
            seed: self.seed,
            node,
            engine: engine.clone(),
            truth: self.truth.clone(),
            roles: Mutex::default(),
            leases: Mutex::default(),
            jobs: Mutex::default(),
            random: self.random.clone(),
        });
        let config = StoreConfig { recovering, ..StoreConfig::new(node) };
        let mut store = Store::new(config, log.clone(), machine.clone(), self.random.clone()).unwrap();
        let groups: Vec<NewGroup> = {
            let mut e = engine.lock().unwrap();
            let e = &mut *e;
            let clearing = e.clearing.take();
            for ((shard, index), image) in std::mem::take(&mut e.staged) {
                // The log was reset for it, and the state is not there yet; or it is cleared already.
                let applied = e.flushed.get(&shard).map(|i| i.applied);
                let begins = log.begin(shard).map_or(1, |(first, _)| first);
                let is_cleared = applied.is_none() && clearing == Some((shard, index));
                if is_cleared || (begins == index + 1 && applied.unwrap_or(0) < index) {
                    e.flushed.insert(shard, image);
                }
            }
            e.state = e.flushed.clone();
            let group = |(s, i): (&ShardId, &Image)| NewGroup {
                shard: *s,
                members: i.members.clone(),
                applied: i.applied,
                applied_term: i.entries.last().map_or(0, |(_, term, _)| *term),
                campaign: false,
            };
            e.state.iter().map(group).collect()
        };
        for group in groups {
            store.create_group(group).unwrap();
        }
        let inbox = Inbox::new(Box::new(|| {}));
        let before = log.0.lock().unwrap().clone();
        Peer {
            store,
            handle: Handle::new(inbox.clone()),
            inbox,
            machine,
            log,
            engine,
            pending: Vec::new(),
            unstarted: Vec::new(),
            finished: Vec::new(),
            before,
            // The bound on drift is 20 %.
            rate: 900 + self.random.below(200),
            booted: self.time,
            next_tick: 0,
            paused_until: 0,
            recovering,
            still_recovering: recovering,
        }
    }

    fn chance(&self, one_in: u64) -> bool {
        self.random.below(one_in) == 0
    }

    fn crash(&mut self, i: usize) {
        // One disk at a time forgets: two would be more than three replicas can bear.
        let any_recovering = self.peers.iter().any(|p| p.recovering);
        let mut recovering = self.peers[i].still_recovering;
        let peer = &mut self.peers[i];
        let durable = self.random.below(peer.pending.len() as u64 + 1) as usize;
        let mut lost = peer.pending.split_off(durable);
        let whole = peer.pending.is_empty();
        peer.sync(self.cuts);
        // Of the next one, a part.
        if !lost.is_empty() && self.random.below(2) == 0 {
            let (_, batch) = lost.swap_remove(0);
            peer.log.write_some(batch, self.random.below(8) as usize);
        }
        if self.cuts && whole && !any_recovering && self.random.below(3) == 0 {
            *peer.log.0.lock().unwrap() = peer.before.clone();
            recovering = true;
            self.counts.cuts += 1;
        }
        let (log, engine) = (peer.log.clone(), peer.engine.clone());
        // Streams end with the process. What it said may still arrive.
        self.parcels.retain(|(_, _, to, _)| *to != i);
        self.peers[i] = self.open(i, log, engine, recovering);
        for j in (0..self.peers.len()).filter(|j| *j != i) {
            if !self.chance(4) {
                self.peers[j].handle.peer_lost(node(i));
                self.peers[j].handle.unreachable(node(i));
            }
        }
    }

    fn inject_fault(&mut self) {
        let nodes = self.peers.len();
        let i = self.random.below(nodes as u64) as usize;
        let j = (i + 1 + self.random.below(nodes as u64 - 1) as usize) % nodes;
        match self.random.below(20) {
            0 => self.crash(i),
            1 => self.peers[i].paused_until = self.time + self.random.below(2_000) * MS,
            2 => drop(self.broken.insert((i, j), self.time + self.random.below(3_000) * MS)),
            3 => {
                let until = self.time + self.random.below(4_000) * MS;
                for k in 0..nodes {
                    self.broken.insert((i, k), until);
                    self.broken.insert((k, i), until);
                }
            }
            4 => self.peers[i].handle.peer_lost(node(j)),
            5 => self.peers[i].handle.unreachable(node(j)),
            16 | 17 => {
                // A node falls silent, and the others notice; or it is only they who were restarted.
                let until = self.time + self.random.below(3_000) * MS;
                if self.chance(2) {
                    self.peers[i].paused_until = until;
                }
                for k in (0..nodes).filter(|k| *k != i) {
                    self.broken.insert((i, k), until);
                    if self.chance(3) {
                        self.crash(k);
                    }
                    self.peers[k].handle.peer_lost(node(i));
                }
            }
            6..=9 => {
                let shard = if self.chance(2) { SHARD } else { RIGHT };
                if let Some(Role::Leader(_)) = self.peers[i].machine.roles.lock().unwrap().get(&shard) {
                    self.counts.transfers += 1;
                    drop(self.peers[i].handle.transfer(shard, node(j)));
                }
            }
            _ => {
                self.peers[i].sync(self.cuts); // A flush waits for the log (C1).
                let engine = self.peers[i].engine.clone();
                let mut e = engine.lock().unwrap();
                e.flushed = e.state.clone();
                let keep = self.random.below(5);
                let upto = e.flushed.iter().map(|(s, i)| (*s, i.applied.saturating_sub(keep))).collect();
                self.peers[i].handle.truncate(upto);
            }
        }
    }

    fn post(&mut self, chaos: bool, from: usize, to: usize, parcel: Parcel) {
        let is_broken = self.broken.get(&(from, to)).is_some_and(|until| *until > self.time);
        let lost = is_broken || (chaos && self.chance(12));
        if let Parcel::Snapshot(shard, ..) = &parcel {
            self.counts.snapshots += 1;
            // The sender may believe that it arrived, or that it did not.
            self.peers[from].handle.snapshot_sent(*shard, node(to), !(lost || chaos && self.chance(8)));
        }
        if lost {
            return;
        }
        let delay = match self.random.below(if chaos { 20 } else { 10 }) {
            19 => 5_000,
            17 | 18 => 500,
            _ => 30,
        };
        let mut at = self.time + self.random.below(delay) * MS;
        if let Parcel::Messages(bytes) = &parcel
            && chaos
            && wire::decode_messages(bytes.clone())
                .unwrap()
                .iter()
                .any(|(_, m)| m.msg_type == MessageType::MsgTimeoutNow && m.term % 2 == 0)
        {
            // The order is late with all its repetitions, so the leader may have given it up.
            at += (800 + self.random.below(1_700)) * MS;
        }
        if let Parcel::Messages(bytes) = &parcel
            && chaos
            && self.chance(10)
        {
            let again = at + self.random.below(3_000) * MS;
            self.parcels.push((again, from, to, Parcel::Messages(bytes.clone())));
        }
        self.parcels.push((at, from, to, parcel));
    }

    fn deliver(&mut self) {
        let mut n = 0;
        while n < self.parcels.len() {
            if self.parcels[n].0 > self.time {
                n += 1;
                continue;
            }
            let (_, from, to, parcel) = self.parcels.swap_remove(n);
            let peer = &self.peers[to];
            match parcel {
                Parcel::Messages(bytes) => peer.handle.deliver(node(from), bytes).unwrap(),
                Parcel::Snapshot(shard, meta, message, image) => {
                    let mut engine = peer.engine.lock().unwrap();
                    // One of that name may be being installed.
                    if engine.staged.contains_key(&(shard, meta.index)) {
                        continue;
                    }
                    engine.staged.insert((shard, meta.index), *image);
                    let message = wire::decode_snapshot_message(message).unwrap();
                    peer.handle.snapshot_received(shard, meta, message);
                }
            }
        }
    }

    fn step(&mut self, i: usize, chaos: bool) {
        let peer = &mut self.peers[i];
        if peer.paused_until > self.time {
            return;
        }
        peer.machine.work();
        let now = peer.clock(self.time);
        if now >= peer.next_tick {
            peer.inbox.push(Event::Tick);
            peer.next_tick = now + TICK;
        }
        let mut events = Vec::new();
        peer.inbox.drain(&mut events);
        let mut out = Output::default();
        peer.store.step(now, &mut events, &mut out).unwrap();
        peer.pending.extend(out.log);
        peer.unstarted.extend(out.jobs);
        let is_due = || !chaos || self.random.below(3) > 0;
        peer.finished.extend(peer.unstarted.extract_if(.., |_| is_due()).map(crate::Job::run));
        peer.finished.extract_if(.., |_| is_due()).for_each(|job| job.report(&peer.inbox));
        out.births.into_iter().for_each(|birth| peer.handle.bear(birth));
        self.counts.installed += out.installs.len() as u64;
        out.installs.into_iter().for_each(|install| install.start(&peer.inbox));
        self.counts.removed += out.removals.len() as u64;
        out.removals.into_iter().for_each(|removal| removal.start(&peer.inbox));
        if !chaos || self.random.below(3) == 0 {
            peer.sync(self.cuts);
        }
        for (to, messages) in out.messages {
            self.post(chaos, i, to.0 as usize - 1, Parcel::Messages(wire::encode_messages(&messages)));
        }
        for mut s in out.snapshots {
            let image = Image::decode(s.source.next_chunk(1 << 20).unwrap().unwrap());
            let message = wire::encode_snapshot_message(&s.message);
            let parcel = Parcel::Snapshot(s.shard, s.meta, message, Box::new(image));
            self.post(chaos, i, s.to.0 as usize - 1, parcel);
        }
        let split = self.truth.lock().unwrap().split;
        let nodes = self.peers.len();
        let peer = &mut self.peers[i];
        let here = peer.engine.lock().unwrap().state.len();
        // With changing voters it cannot know what it should hold.
        let lacks = self.wanted.len() == 3 && nodes == 3 && here < 1 + usize::from(split);
        let unborn = here > peer.store.groups();
        peer.still_recovering &= peer.store.is_recovering() || lacks || unborn;
        self.check_leases();
    }

    /// What whoever wants other voters does: asks the leaders to go on, moves leaderships, and takes replicas away that are
    /// no part of their group any more.
    fn change_members(&mut self, i: usize, chaos: bool) {
        if chaos && self.chance(800) {
            let nodes = self.peers.len() as u64;
            self.wanted.clear();
            while self.wanted.len() < 3 {
                self.wanted.insert(node(self.random.below(nodes) as usize));
            }
        }
        if !self.chance(12) {
            return;
        }
        let peer = &self.peers[i];
        let me = peer.machine.node;
        let here = peer.engine.lock().unwrap().state.clone();
        for (shard, image) in here {
            let led = matches!(peer.machine.roles.lock().unwrap().get(&shard), Some(Role::Leader(_)));
            let stays = image.members.voters.iter().filter(|n| self.wanted.contains(n) && **n != me);
            if led {
                drop(peer.handle.change_members(shard, Vec::from_iter(self.wanted.iter().copied())));
                let goes = !self.wanted.contains(&me) || !image.members.voters.contains(&me);
                if let Some(to) = stays.copied().next().filter(|_| goes && self.chance(4)) {
                    drop(peer.handle.transfer(shard, to));
                }
            }
        }
        // Who has lost its leader, or finds itself outside, asks whoever holds the lease.
        let j = self.random.below(self.peers.len() as u64) as usize;
        let asked = &self.peers[j];
        if j == i || asked.paused_until > self.time {
            return;
        }
        for (shard, (term, until)) in asked.machine.leases.lock().unwrap().clone() {
            let leads = asked.machine.roles.lock().unwrap().get(&shard) == Some(&Role::Leader(term));
            let image = asked.engine.lock().unwrap().state.get(&shard).cloned();
            let Some(image) = image.filter(|_| leads && asked.clock(self.time) < until) else { continue };
            if !image.members.contains(me) {
                let term = image.entries.last().map_or(INIT_TERM, |(_, term, _)| *term);
                drop(peer.handle.remove(shard, (term, image.applied)));
            }
        }
    }

    /// C7, and more: while a node holds a lease by its own clock, nobody leads in a later term.
    fn check_leases(&mut self) {
        for peer in &self.peers {
            let (node, now) = (peer.machine.node, peer.clock(self.time));
            let leases = peer.machine.leases.lock().unwrap();
            for (&shard, &(term, _)) in leases.iter().filter(|(_, (_, until))| now < *until) {
                self.counts.leases += 1;
                for other in self.peers.iter().filter(|p| p.machine.node != node) {
                    if let Some(Role::Leader(later)) = other.machine.roles.lock().unwrap().get(&shard) {
                        assert!(
                            *later < term,
                            "node {} holds the lease of shard {shard} in term {term}, node {} leads in term {later}; \
                             seed {}, time {} ms",
                            node,
                            other.machine.node,
                            self.seed,
                            self.time / MS,
                        );
                    }
                }
            }
        }
    }

    fn run(&mut self) {
        let chaos_rounds = 8_000;
        let split_round = self.random.below(chaos_rounds / 4);
        let mut asked: Vec<Asked> = Vec::new();
        let mut acknowledged: BTreeSet<(ShardId, Bytes)> = BTreeSet::new();
        let mut split_asked = false;
        let mut number = 0u64;
        // A replica that comes back to a group it had left is made after ten seconds.
        let quiet = if self.peers.len() > VOTERS.len() { 12_000 } else { 4_000 };
        for round in 0..chaos_rounds + quiet {
            let chaos = round < chaos_rounds;
            let load = round < chaos_rounds + 2_000;
            self.time += 1_000 + self.random.below(if chaos { 10 } else { 8 } * MS);
            if round == chaos_rounds {
                self.broken.clear();
                self.peers.iter_mut().for_each(|p| p.paused_until = 0);
            }
            if chaos && self.chance(25) {
                self.inject_fault();
            }
            self.deliver();
            let nodes = self.peers.len();
            let first = self.random.below(nodes as u64) as usize;
            for i in (first..first + nodes).map(|i| i % nodes) {
                self.step(i, chaos);
                if nodes > VOTERS.len() {
                    self.change_members(i, chaos);
                }
                let roles = self.peers[i].machine.roles.lock().unwrap().clone();
                for (shard, role) in roles {
                    let Role::Leader(term) = role else { continue };
                    if load && self.random.below(6) == 0 {
                        number += 1;
                        let payload = Bytes::from(format!("{number}"));
                        let answer = self.peers[i].handle.propose(shard, term, payload.clone());
                        asked.push((shard, payload, answer));
                    }
                    if shard == SHARD && round >= split_round && !split_asked {
                        // Once only: an entry that is lost is asked for again.
                        let here = self.peers[i].engine.lock().unwrap().state[&SHARD].has_split();
                        if !here && self.chance(30) {
                            drop(self.peers[i].handle.propose(SHARD, term, Bytes::from_static(b"split")));
                        }
                        split_asked = here;
                    }
                }
            }
            asked.retain_mut(|(shard, payload, answer)| match answer.try_recv() {
                Ok(Ok(_)) => {
                    acknowledged.insert((*shard, payload.clone()));
                    false
                }
                Ok(Err(_)) | Err(oneshot::error::TryRecvError::Closed) => false,
                Err(oneshot::error::TryRecvError::Empty) => true,
            });
        }
        let truth = self.truth.lock().unwrap();
        let seed = self.seed;
        let mut times: BTreeMap<(ShardId, Bytes), usize> = BTreeMap::new();
        for ((shard, _), (_, payload)) in &truth.entries {
            *times.entry((*shard, payload.clone())).or_default() += 1;
        }
        for key in &acknowledged {
            assert_eq!(times.get(key), Some(&1), "{key:?} was acknowledged, seed {seed}");
        }
        if self.peers.iter().any(|p| p.store.is_recovering()) {
            // One disk forgot, and another node lost its state: nobody can know whose log counts. No answer is right.
            self.counts.stuck += 1;
            return;
        }
        let states: Vec<_> = self.peers.iter().map(|p| p.engine.lock().unwrap().state.clone()).collect();
        let wanted: Vec<NodeId> = self.wanted.iter().copied().collect();
        for (i, state) in states.iter().enumerate().filter(|(i, _)| !self.wanted.contains(&node(*i))) {
            assert!(state.is_empty(), "node {} has left, seed {seed}", node(i));
        }
        let states: Vec<_> = wanted.iter().map(|n| states[n.0 as usize - 1].clone()).collect();
        for image in states.iter().flat_map(BTreeMap::values) {
            assert_eq!(image.members, wanted.clone().into(), "the voters match the target, seed {seed}");
        }
        self.counts.changes = states[0].values().map(|image| image.epoch).max().unwrap_or(0);
        for (i, state) in states.iter().enumerate() {
            let lengths =
                |s: &BTreeMap<ShardId, Image>| -> Vec<_> { s.iter().map(|(s, i)| (*s, i.applied)).collect() };
            assert_eq!(lengths(state), lengths(&states[0]), "all replicas catch up, seed {seed}, node {i}");
            assert_eq!(*state, states[0], "state machine equality, seed {seed}");
        }
        let least = if self.peers.len() > VOTERS.len() { 20 } else { 200 };
        assert!(acknowledged.len() > least, "progress, seed {seed}: {}", acknowledged.len());
    }
}

/// A proposal and its answer.
type Asked = (ShardId, Bytes, oneshot::Receiver<Result<LogIndex, ProposeError>>);

fn seed(seed: u64, nodes: usize) -> Counts {
    let mut world = World::new(seed, nodes);
    world.run();
    world.counts
}

/// What happened in some seeds.
fn sums(seeds: std::ops::Range<u64>, nodes: usize) -> Counts {
    let mut all = Counts::default();
    for s in seeds {
        let counts = seed(s, nodes);
        all.snapshots += counts.snapshots;
        all.installed += counts.installed;
        all.transfers += counts.transfers;
        all.leases += counts.leases;
        all.cuts += counts.cuts;
        all.stuck += counts.stuck;
        all.changes += counts.changes;
        all.removed += counts.removed;
    }
    all
}

#[test]
fn three_nodes_agree_whatever_happens() {
    let all = sums(0..24, 3);
    // What the run is for did happen.
    assert!(all.snapshots > 50 && all.installed > 20 && all.transfers > 50, "{all:?}");
    assert!(all.leases > 1_000 && all.cuts > 10 && all.stuck == 0, "{all:?}");
}

#[test]
fn c10_five_nodes_agree_while_their_voters_change() {
    let all = sums(0..24, 5);
    assert!(all.changes > 100 && all.removed > 50 && all.installed > 50, "{all:?}");
    assert!(all.leases > 1_000 && all.cuts > 10 && all.stuck == 0, "{all:?}");
}

/// The soak runs thousands of fresh seeds.
#[test]
fn three_nodes_agree_under_further_seeds() {
    let from = std::env::var("ISOCHRONE_SEED").ok().and_then(|s| s.parse().ok()).unwrap_or(1_000);
    let usual = if std::env::var_os("ISOCHRONE_SOAK").is_some() { 2_000 } else { 2 };
    let count = std::env::var("ISOCHRONE_SEEDS").ok().and_then(|s| s.parse().ok()).unwrap_or(usual);
    let nodes = std::env::var("ISOCHRONE_NODES").ok().and_then(|s| s.parse().ok()).unwrap_or(3);
    isochrone_base::bank::inject(std::env::var("ISOCHRONE_BUG").ok().map(|name| &*name.leak()));
    let stuck = std::panic::AssertUnwindSafe(std::cell::Cell::new(0));
    let failed: Vec<u64> = (from..from + count)
        .filter(|s| std::panic::catch_unwind(|| stuck.set(stuck.get() + seed(*s, nodes).stuck)).is_err())
        .collect();
    println!("{} stuck", stuck.get());
    assert!(failed.is_empty(), "{failed:?}");
}
