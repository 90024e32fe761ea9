%% Runs one Savina program on plain processes, with the messages and the constants of the Rust
%% programs. Prints the time and the result, which the caller checks.
-module(greenroom_savina).
-export([main/1]).

-define(FORK_JOIN_ACTORS, 60).
-define(RING_SIZE, 100).
-define(CHAMENEOS, 100).
-define(BIG_ACTORS, 120).
-define(PHILOSOPHERS, 20).
-define(ACCOUNTS, 1000).
-define(INITIAL_BALANCE, 1000000000).
-define(PRIMES_PER_FILTER, 1000).
-define(RADIX_BITS, 60).
-define(TRAPEZOID_WORKERS, 100).
-define(TIMEOUT, 5000).

main([Program, Size]) ->
    register(results, self()),
    Started = erlang:monotonic_time(nanosecond),
    Result = collect(start(Program, list_to_integer(Size)), 0),
    io:format("savina ~b ~b~n", [erlang:monotonic_time(nanosecond) - Started, Result]),
    halt(0).

collect(0, Sum) -> Sum;
collect(Parts, Sum) -> receive {part, Part} -> collect(Parts - 1, Sum + Part) end.

report(Part) -> results ! {part, Part}.

times(0, _) -> ok;
times(Count, Action) -> Action(), times(Count - 1, Action).

next_random(State) -> (State * 1309 + 13849) band 16#ffff.

%% Starts a program, and returns the number of parts in which it reports its result.
start("savina_ping_pong", Pings) ->
    Pong = spawn(fun() -> pong(0) end),
    spawn(fun() -> ping(Pings, Pong) end) ! 0,
    1;
start("savina_counting", Increments) ->
    Counter = spawn(fun() -> counter(0) end),
    spawn(fun() -> times(Increments, fun() -> Counter ! increment end), Counter ! report end),
    1;
start("savina_fork_join", Messages) ->
    Workers = [spawn(fun() -> worker(Messages, 0) end) || _ <- lists:seq(1, ?FORK_JOIN_ACTORS)],
    times(Messages, fun() -> lists:foreach(fun(Worker) -> Worker ! 37.2 end, Workers) end),
    ?FORK_JOIN_ACTORS;
start("savina_fork_join_create", Actors) ->
    times(Actors, fun() -> spawn(fun() -> worker(1, 0) end) ! 37.2 end),
    Actors;
start("savina_thread_ring", Hops) ->
    Link = fun(Position) -> receive {next, Next} -> ring_link(Position, Next) end end,
    [First | Rest] = Ring = [spawn(fun() -> Link(N) end) || N <- lists:seq(0, ?RING_SIZE - 1)],
    [Pid ! {next, Next} || {Pid, Next} <- lists:zip(Ring, Rest ++ [First])],
    First ! {Hops, 0},
    1;
start("savina_chameneos", Meetings) ->
    Mall = spawn(fun() -> mall(Meetings) end),
    [spawn(fun() -> creature(Mall, N rem 3, 0) end) || N <- lists:seq(0, ?CHAMENEOS - 1)],
    ?CHAMENEOS;
start("savina_big", Pings) ->
    Member = fun(N) -> receive {peers, Peers} -> ping_next(N, Peers, N, 0, Pings) end end,
    Members = [spawn(fun() -> Member(N) end) || N <- lists:seq(0, ?BIG_ACTORS - 1)],
    [Pid ! {peers, list_to_tuple(Members)} || Pid <- Members],
    ?BIG_ACTORS;
start("savina_fibonacci", N) ->
    spawn(fun() -> call(results) end) ! {request, N},
    1;
start("savina_philosophers", Rounds) ->
    Arbitrator = spawn(fun() -> arbitrator(0, 0, 0) end),
    Seats = lists:seq(0, ?PHILOSOPHERS - 1),
    Philosophers = [spawn(fun() -> philosopher(Seat, Rounds, Arbitrator) end) || Seat <- Seats],
    [Pid ! start || Pid <- Philosophers],
    1;
start("savina_banking", Count) ->
    Accounts = [spawn(fun() -> account(?INITIAL_BALANCE) end) || _ <- lists:seq(1, ?ACCOUNTS)],
    spawn(fun() -> teller(Accounts, Count) end),
    ?ACCOUNTS;
start("savina_sieve", Limit) ->
    First = spawn(fun() -> filter([2], 1, none) end),
    [First ! Candidate || Candidate <- lists:seq(3, Limit - 1, 2)],
    First ! {finish, 0},
    1;
start("savina_radix_sort", Count) ->
    Stage = fun(Bit, Next) -> spawn(fun() -> sorter(Count, 1 bsl Bit, [], Next) end) end,
    Validator = spawn(fun() -> validator(Count, 0, 0) end),
    send_unsorted(lists:foldr(Stage, Validator, lists:seq(0, ?RADIX_BITS - 1)), Count, 2048),
    1;
start("savina_trapezoid", Pieces) ->
    [spawn(fun integrator/0) ! {N, Pieces} || N <- lists:seq(0, ?TRAPEZOID_WORKERS - 1)],
    ?TRAPEZOID_WORKERS.

ping(Pings, Pong) ->
    receive
        Pings -> report(Pings);
        _ -> Pong ! self(), ping(Pings, Pong)
    end.

pong(Pongs) -> receive Sender -> Sender ! Pongs + 1, pong(Pongs + 1) end.

counter(Count) ->
    receive
        increment -> counter(Count + 1);
        report -> report(Count)
    end.

worker(Expected, Expected) -> report(Expected);
worker(Expected, Handled) ->
    receive Angle -> Sine = math:sin(Angle), true = Sine * Sine > 0 end,
    worker(Expected, Handled + 1).

ring_link(Position, Next) ->
    receive
        {0, Sum} -> report(Sum + Position);
        {Hops, Sum} -> Next ! {Hops - 1, Sum + Position}, ring_link(Position, Next)
    end.

mall(0) -> receive {_, Creature} -> Creature ! exit, mall(0) end;
mall(Meetings) ->
    receive {_, First} -> ok end,
    receive {Color, Second} -> First ! {meet, Color, Second} end,
    mall(Meetings - 1).

creature(Mall, Color, Meetings) ->
    Mall ! {Color, self()},
    receive
        {meet, OtherColor, Other} ->
            New = (6 - Color - OtherColor) rem 3,
            Other ! {change, New},
            creature(Mall, New, Meetings + 1);
        {change, New} -> creature(Mall, New, Meetings + 1);
        exit -> report(Meetings)
    end.

ping_next(Index, Peers, Random, Pings, Pings) ->
    report(Pings),
    member(Index, Peers, Random, Pings, Pings);
ping_next(Index, Peers, Random, Pongs, Pings) ->
    Next = next_random(Random),
    element(Next rem ?BIG_ACTORS + 1, Peers) ! {ping, Index},
    member(Index, Peers, Next, Pongs, Pings).

member(Index, Peers, Random, Pongs, Pings) ->
    receive
        {ping, From} ->
            element(From + 1, Peers) ! {pong, Index},
            member(Index, Peers, Random, Pongs, Pings);
        {pong, From} ->
            From = Random rem ?BIG_ACTORS,
            ping_next(Index, Peers, Random, Pongs + 1, Pings)
    end.

call(Caller) ->
    Self = self(),
    receive
        {request, N} when N =< 2 -> Caller ! {part, 1};
        {request, N} ->
            [spawn(fun() -> call(Self) end) ! {request, M} || M <- [N - 1, N - 2]],
            Caller ! {part, collect(2, 0)}
    end.

philosopher(_, 0, Arbitrator) -> Arbitrator ! exit;
philosopher(Seat, Rounds, Arbitrator) ->
    receive
        eat ->
            Arbitrator ! {done, Seat},
            Rounds > 1 andalso (self() ! start),
            philosopher(Seat, Rounds - 1, Arbitrator);
        _ ->
            Arbitrator ! {hungry, Seat, self()},
            philosopher(Seat, Rounds, Arbitrator)
    end.

%% `Taken` has one bit for each fork.
arbitrator(_, Meals, ?PHILOSOPHERS) -> report(Meals);
arbitrator(Taken, Meals, Exited) ->
    receive
        {hungry, Seat, Philosopher} ->
            case Taken band forks(Seat) of
                0 -> Philosopher ! eat, arbitrator(Taken bor forks(Seat), Meals, Exited);
                _ -> Philosopher ! denied, arbitrator(Taken, Meals, Exited)
            end;
        {done, Seat} -> arbitrator(Taken bxor forks(Seat), Meals + 1, Exited);
        exit -> arbitrator(Taken, Meals, Exited + 1)
    end.

forks(Seat) -> (1 bsl Seat) bor (1 bsl ((Seat + 1) rem ?PHILOSOPHERS)).

teller(Accounts, Count) ->
    order_transfers(list_to_tuple(Accounts), Count, 123456),
    times(Count, fun() -> receive confirmed -> ok end end),
    [Pid ! {report, Weight} || {Weight, Pid} <- lists:zip(lists:seq(1, ?ACCOUNTS), Accounts)].

order_transfers(_, 0, _) -> ok;
order_transfers(Accounts, Count, Random) ->
    First = next_random(Random),
    Second = next_random(First),
    Third = next_random(Second),
    From = First rem (?ACCOUNTS div 10 * 8),
    To = From + max(1, Second rem (?ACCOUNTS - From)),
    element(From + 1, Accounts) ! {send, 1 + Third rem 1000, element(To + 1, Accounts), self()},
    order_transfers(Accounts, Count - 1, Third).

account(Balance) ->
    receive
        {send, Amount, To, Teller} ->
            Tag = make_ref(),
            To ! {deposit, Amount, self(), Tag},
            receive Tag -> Teller ! confirmed after ?TIMEOUT -> exit(timeout) end,
            account(Balance - Amount);
        {deposit, Amount, From, Tag} -> From ! Tag, account(Balance + Amount);
        {report, Weight} -> report(Weight * Balance)
    end.

%% The primes are in ascending order, as the smallest ones divide the most candidates.
filter(Primes, Count, Next) ->
    receive
        {finish, Sum} when Next =:= none -> report(Sum + lists:sum(Primes));
        {finish, Sum} -> Next ! {finish, Sum + lists:sum(Primes)};
        N ->
            case has_factor(N, Primes) of
                true -> filter(Primes, Count, Next);
                false when Next =/= none -> Next ! N, filter(Primes, Count, Next);
                false when Count < ?PRIMES_PER_FILTER -> filter(Primes ++ [N], Count + 1, none);
                false -> filter(Primes, Count, spawn(fun() -> filter([N], 1, none) end))
            end
    end.

has_factor(_, []) -> false;
has_factor(N, [Prime | Rest]) -> N rem Prime =:= 0 orelse has_factor(N, Rest).

send_unsorted(_, 0, _) -> ok;
send_unsorted(First, Count, Random) -> send_unsorted(First, Count - 1, First ! next_random(Random)).

sorter(0, _, Held, Next) -> [Next ! Value || Value <- lists:reverse(Held)];
sorter(Left, Mask, Held, Next) ->
    receive
        Value when Value band Mask =:= 0 -> Next ! Value, sorter(Left - 1, Mask, Held, Next);
        Value -> sorter(Left - 1, Mask, [Value | Held], Next)
    end.

validator(0, _, Sum) -> report(Sum);
validator(Left, Previous, Sum) ->
    receive Value -> true = Value >= Previous, validator(Left - 1, Value, Sum + Value) end.

integrator() ->
    receive {Worker, Pieces} -> Share = Pieces div ?TRAPEZOID_WORKERS end,
    report(round(abs(area(Worker * Share, (Worker + 1) * Share, 4 / Pieces, 0.0)) * 1.0e9)).

area(End, End, _, Area) -> Area;
area(Piece, End, Width, Area) when is_float(Width), is_float(Area) ->
    X = 1.0 + Piece * Width,
    area(Piece + 1, End, Width, Area + 0.5 * (f(X) + f(X + Width)) * Width).

f(X) when is_float(X) ->
    math:sin(X * X * X - 1.0) / (X + 1.0) * math:sqrt(1.0 + math:exp(math:sqrt(2.0 * X))).
