%% Runs one round of one scenario in Erlang, with the same messages, counting and verification as
%% the other systems. Uses plain processes, Erlang's fastest option; a gen_server does more work per
%% message. Each local process is registered under a name, linked to a parent that traps exits, and
%% confirmed to have started before it is sent any message.
-module(greenroom_compare).
-export([main/1]).

-define(TIMEOUT, 5000).

main([Scenario, Count]) ->
    process_flag(trap_exit, true),
    Load = list_to_integer(Count),
    try round(Scenario, Load) of
        {time, Nanoseconds} -> done("time ~b ~b~n", [Nanoseconds, Load], 0);
        {time, Nanoseconds, Latencies} ->
            done("time ~b ~b ~b ~b ~b~n", [Nanoseconds, Load | Latencies], 0);
        {memory, Bytes} -> done("memory ~b ~b~n", [Bytes, Load], 0)
    catch
        _:Reason -> done("failed ~p~n", [Reason], 1)
    end.

done(Format, Values, Status) ->
    io:format(Format, Values),
    halt(Status).

round("tell_1to1", Load) -> tell(Load, 1);
round("tell_4to1", Load) -> tell(Load, 4);
round("ask", Load) -> ask(Load, ?TIMEOUT);
round("ask_untimed", Load) -> ask(Load, infinity);
round("pingpong", Load) -> pingpong(Load);
round("spawn", Load) -> spawn_bench(Load);
round("memory", Load) -> memory(Load);
round("remote_tell", Load) -> remote_tell(Load, []);
round("remote_tell_1k", Load) -> remote_tell(Load, lists:duplicate(1000, $x));
round("remote_ask", Load) -> remote_ask(Load, 1);
round("remote_ask_64", Load) -> remote_ask(Load, 64).

tell(Load, Senders) ->
    Root = self(),
    Sink = start(sink, fun() -> sink(Load, 0, 0, Root) end),
    Started = now_ns(),
    [spawn_link(fun() ->
         send_all(Sink, Load * N div Senders, Load * (N + 1) div Senders)
     end) || N <- lists:seq(0, Senders - 1)],
    collect_result(Started, Load, 1).

send_all(_, End, End) -> ok;
send_all(Sink, Value, End) ->
    Sink ! Value,
    send_all(Sink, Value + 1, End).

sink(Expected, Expected, Sum, Root) ->
    Root ! {total, now_ns(), Expected, Sum},
    receive stop -> ok end;
sink(Expected, Seen, Sum, Root) ->
    receive Value -> sink(Expected, Seen + 1, Sum + Value, Root) end.

ask(Load, Timeout) ->
    Adder = start(adder, fun() -> adder(0, 0) end),
    Started = now_ns(),
    Sum = ask_all(Adder, 0, Load, Timeout, 0),
    Finished = now_ns(),
    Sum = sum(Load),
    {time, Finished - Started}.

ask_all(_, End, End, _, Sum) -> Sum;
ask_all(Adder, Value, End, Timeout, _) ->
    ask_all(Adder, Value + 1, End, Timeout, ask_one(Adder, Value, Timeout)).

ask_one(Adder, Value, Timeout) ->
    Tag = make_ref(),
    Adder ! {add, Value, self(), Tag},
    receive {Tag, Sum} -> Sum after Timeout -> exit(timeout) end.

adder(Seen, Sum) ->
    receive
        {add, Value, From, Tag} ->
            From ! {Tag, Sum + Value},
            adder(Seen + 1, Sum + Value)
    end.

%% Starts a peer node in a second VM, which exits with this one.
start_peer() ->
    Cookie = atom_to_list(erlang:get_cookie()),
    Dir = filename:dirname(code:which(?MODULE)),
    {ok, _, Node} = peer:start_link(#{
        name => peer:random_name(),
        args => ["+S", "2:2", "-setcookie", Cookie, "-pa", Dir]
    }),
    Node.

remote_tell(Load, Text) ->
    Root = self(),
    Body = list_to_binary(Text),
    Sink = spawn_link(start_peer(), fun() -> remote_sink(Load, 0, 0, Root) end),
    Started = now_ns(),
    remote_send_all(Sink, Body, 0, Load),
    %% Read the clock here, because monotonic times from different VMs are not comparable.
    receive {total, Seen, Sum} -> ok end,
    Finished = now_ns(),
    Load = Seen,
    Sum = sum(Load),
    {time, Finished - Started}.

remote_send_all(_, _, End, End) -> ok;
remote_send_all(Sink, Body, Value, End) ->
    Sink ! {Value, Body},
    remote_send_all(Sink, Body, Value + 1, End).

remote_sink(Expected, Expected, Sum, Root) -> Root ! {total, Expected, Sum};
remote_sink(Expected, Seen, Sum, Root) ->
    receive {Value, _} -> remote_sink(Expected, Seen + 1, Sum + Value, Root) end.

remote_ask(Load, Askers) ->
    Root = self(),
    Adder = spawn_link(start_peer(), fun() -> adder(0, 0) end),
    Started = now_ns(),
    [spawn_link(fun() ->
         Latencies = latencies(Adder, Load * N div Askers, Load * (N + 1) div Askers, []),
         Root ! {latencies, Latencies}
     end) || N <- lists:seq(0, Askers - 1)],
    All = lists:append(
        [receive {latencies, Latencies} -> Latencies end || _ <- lists:seq(1, Askers)]),
    Finished = now_ns(),
    %% Read the final sum by adding zero.
    Sum = ask_one(Adder, 0, ?TIMEOUT),
    Sum = sum(Load),
    Load = length(All),
    Sorted = list_to_tuple(lists:sort(All)),
    At = fun(Quantile) -> element(max(1, ceil(Load * Quantile)), Sorted) end,
    {time, Finished - Started, [At(0.5), At(0.99), At(0.999)]}.

latencies(_, End, End, Latencies) -> Latencies;
latencies(Adder, Value, End, Latencies) ->
    SentAt = now_ns(),
    ask_one(Adder, Value, ?TIMEOUT),
    latencies(Adder, Value + 1, End, [now_ns() - SentAt | Latencies]).

pingpong(Load) ->
    Root = self(),
    Player = fun() -> receive {set_peer, Other} -> player(Other, Load, 0, 0, Root) end end,
    Ping = start(ping, Player),
    Pong = start(pong, Player),
    Ping ! {set_peer, Pong},
    Pong ! {set_peer, Ping},
    Started = now_ns(),
    Ping ! 0,
    collect_result(Started, Load, 2).

player(Other, Load, Seen, Sum, Root) ->
    receive
        Value ->
            if Seen + 1 =:= Load div 2 -> Root ! {total, now_ns(), Seen + 1, Sum + Value};
               true -> ok
            end,
            if Value + 1 < Load -> Other ! Value + 1;
               true -> ok
            end,
            player(Other, Load, Seen + 1, Sum + Value, Root)
    end.

spawn_bench(Load) ->
    Started = now_ns(),
    Sum = populate(0, Load, 0),
    Finished = now_ns(),
    Sum = sum(Load),
    {time, Finished - Started}.

memory(Load) ->
    Before = resident_bytes(),
    Sum = populate(0, Load, 0),
    After = resident_bytes(),
    Sum = sum(Load),
    {memory, After - Before}.

populate(End, End, Sum) -> Sum;
populate(Number, End, Sum) ->
    Name = list_to_atom("adder-" ++ integer_to_list(Number)),
    Adder = start(Name, fun() -> adder(0, 0) end),
    populate(Number + 1, End, Sum + ask_one(Adder, Number, ?TIMEOUT)).

start(Name, Body) ->
    Parent = self(),
    Pid = spawn_link(fun() ->
        true = register(Name, self()),
        Parent ! {started, self()},
        Body()
    end),
    receive {started, Pid} -> Pid end.

%% Collects the totals of `Processes` processes and verifies that they add up to `Load`.
collect_result(Started, Load, Processes) ->
    {Finished, Seen, Sum} = totals(Processes, Started, 0, 0),
    Load = Seen,
    Sum = sum(Load),
    {time, Finished - Started}.

totals(0, Finished, Seen, Sum) -> {Finished, Seen, Sum};
totals(Processes, Finished, Seen, Sum) ->
    receive
        {total, At, ProcSeen, ProcSum} ->
            totals(Processes - 1, max(Finished, At), Seen + ProcSeen, Sum + ProcSum)
    end.

sum(Load) -> Load * (Load - 1) div 2.

now_ns() -> erlang:monotonic_time(nanosecond).

resident_bytes() ->
    {ok, Status} = file:read_file("/proc/self/status"),
    {match, [Kilobytes]} =
        re:run(Status, "VmRSS:\\s*(\\d+) kB", [{capture, all_but_first, list}]),
    list_to_integer(Kilobytes) * 1024.
