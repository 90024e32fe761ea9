//! Generic actors: the parameters of the generated enum and trait, and the implied bounds.

use std::fmt::Display;
use std::marker::PhantomData;

use greenroom::prelude::*;

struct Cache<K, V>
where
    K: Ord,
{
    entries: Vec<(K, V)>,
}

#[actor]
impl<K, V: Clone + Send + 'static> Cache<K, V>
where
    K: Ord + Send + 'static,
    Self: Sized,
{
    #[message]
    async fn put(&mut self, key: K, value: V) {
        self.entries.retain(|(existing, _)| *existing != key);
        self.entries.push((key, value));
    }

    #[message]
    async fn find(&mut self, key: K) -> Option<V> {
        self.entries
            .iter()
            .find(|(existing, _)| *existing == key)
            .map(|(_, value)| value.clone())
    }
}

#[tokio::test]
async fn type_parameters_are_inferred_from_the_reference() {
    let system = System::new("generics");
    let cache = system
        .spawn("cache", || Cache {
            entries: Vec::new(),
        })
        .await
        .unwrap();
    cache.put("a".to_owned(), 1).await.unwrap();
    cache.put("a".to_owned(), 2).await.unwrap();
    assert_eq!(cache.find("a".to_owned()).await.unwrap(), Some(2));
    assert_eq!(
        cache
            .ask(|reply| CacheMsg::Find("b".to_owned(), reply))
            .await
            .unwrap(),
        None
    );
}

/// An actor with two type parameters that appear in no message, and a const parameter.
struct Repeat<T, D, const N: usize> {
    value: T,
    marker: PhantomData<fn(D)>,
}

#[actor]
impl<T: Display + Send + Sync + 'static, D: 'static, const N: usize> Repeat<T, D, N> {
    const LENGTH: usize = 2;

    #[message]
    fn show(&self) -> [String; N] {
        std::array::from_fn(|_| self.value.to_string())
    }
}

#[tokio::test]
async fn unused_parameters_leave_the_enum_exhaustive() {
    let system = System::new("generics");
    // `D` need not be `Send`, because no message contains it.
    let factory = || Repeat::<_, std::rc::Rc<u8>, 2> {
        value: 7,
        marker: PhantomData,
    };
    let repeat = system.spawn("repeat", factory).await.unwrap();
    assert_eq!(repeat.show().await.unwrap(), ["7", "7"]);
    assert_eq!(Repeat::<u8, u8, 2>::LENGTH, 2);

    fn match_exhaustively(message: RepeatMsg<u8, u8, 3>) -> Reply<[String; 3]> {
        match message {
            RepeatMsg::Show(reply) => reply,
        }
    }

    let _: fn(RepeatMsg<u8, u8, 3>) -> _ = match_exhaustively;
}

struct Pipe<I: Iterator> {
    last: Option<I::Item>,
}

#[actor]
impl<I> Pipe<I>
where
    I: Iterator<Item: Clone + Send> + 'static,
{
    #[message]
    async fn push(&mut self, item: I::Item) -> Option<I::Item> {
        self.last.replace(item)
    }
}

#[tokio::test]
async fn associated_types_of_parameters_are_supported() {
    let system = System::new("generics");
    let factory = || Pipe::<std::vec::IntoIter<u8>> { last: None };
    let pipe = system.spawn("pipe", factory).await.unwrap();
    assert_eq!(pipe.push(1).await.unwrap(), None);
    assert_eq!(pipe.push(2).await.unwrap(), Some(1));
}

/// An actor whose type parameter has the name that the generated code uses by default.
struct NameClash<T>(T);

#[actor]
impl<T: Clone + Send + Sync + 'static> NameClash<T> {
    #[message]
    fn copy(&self) -> T {
        self.0.clone()
    }
}

#[tokio::test]
async fn type_parameters_may_have_any_name() {
    let actor = System::new("generics")
        .spawn("taken", || NameClash(3))
        .await
        .unwrap();
    assert_eq!(actor.copy().await.unwrap(), 3);
}

struct Opaque;

impl Iterator for Opaque {
    type Item = u8;

    fn next(&mut self) -> Option<u8> {
        None
    }
}

/// An actor with a parameter for an argument, an associated type, a reply and no message.
struct Printed<T, I, R, U>(PhantomData<(T, I, R, U)>);

#[actor(derive(Debug))]
impl<T, I, R, U> Printed<T, I, R, U>
where
    T: Send + 'static,
    I: Iterator<Item: Send> + Send + 'static,
    R: Send + 'static,
    U: Send + 'static,
{
    #[message]
    fn put(&mut self, _values: Vec<T>, _item: I::Item) {}

    #[message]
    fn take(&mut self) -> Option<R> {
        None
    }

    #[message]
    fn clear(&mut self) {}
}

#[test]
fn debug_is_required_only_of_what_is_printed() {
    type Msg = <Printed<u8, Opaque, Opaque, Opaque> as Actor>::Msg;

    let messages = [
        Msg::Put(vec![1], 2),
        Msg::Take(Reply::ignored()),
        Msg::Clear,
    ];
    assert_eq!(
        format!("{messages:?}"),
        "[Put([1], 2), Take(Reply { is_awaited: false }), Clear]"
    );
}

trait Store {
    fn load(&self) -> impl Future<Output = u8> + Send;
}

impl Store for u8 {
    async fn load(&self) -> Self {
        *self
    }
}

impl Store for &'static str {
    async fn load(&self) -> u8 {
        self.len() as u8
    }
}

/// An actor whose messages use no parameter. It declares none of the bounds that actors need.
struct Room<S, const BONUS: u8>(S);

#[actor(derive(Debug))]
impl<S: Store, const BONUS: u8> Room<S, BONUS> {
    #[message]
    async fn score(&self, _ctx: &mut Context<Self>) -> u8 {
        self.0.load().await + BONUS
    }
}

#[tokio::test]
async fn message_type_is_plain_if_no_message_uses_a_parameter() {
    let system = System::new("generics");
    let rooms: [ActorRef<RoomMsg>; 2] = [
        system.spawn("a", || Room::<_, 0>(7)).await.unwrap(),
        system.spawn("b", || Room::<_, 1>("abc")).await.unwrap(),
    ];

    assert_eq!(rooms[0].score().await.unwrap(), 7);
    assert_eq!(RoomCalls::score(&rooms[1]).await.unwrap(), 4);
}

/// An actor with parameters in its messages, of which only `C` need not be `Send`.
struct Queue<T, I, C>(Vec<T>, PhantomData<fn(I, C)>);

#[actor]
impl<T, I: Iterator, C: 'static> Queue<T, I, C> {
    #[message]
    async fn push(&mut self, values: Vec<T>, _item: I::Item, _callback: fn(C)) -> Option<T> {
        self.0.extend(values);
        self.0.pop()
    }
}

#[tokio::test]
async fn parameters_of_messages_need_no_declared_bounds() {
    let factory = || Queue::<_, Opaque, std::rc::Rc<u8>>(Vec::new(), PhantomData);
    let system = System::new("generics");
    let queue = system.spawn("queue", factory).await.unwrap();
    assert_eq!(queue.push(vec!['a'], 0, drop).await.unwrap(), Some('a'));
}

/// An actor whose message names its own message type through the trait.
struct Chain<T>(Option<T>);

#[actor]
impl<T> Chain<T> {
    #[message]
    fn pass(&mut self, value: T, _next: ActorRef<<Self as Actor>::Msg>) -> Option<T> {
        self.0.replace(value)
    }
}

#[tokio::test]
async fn message_may_name_the_message_type_of_its_actor() {
    let system = System::new("generics");
    let chain = system.spawn("chain", || Chain(Some(1))).await.unwrap();
    assert_eq!(chain.pass(2, chain.clone()).await.unwrap(), Some(1));
}
