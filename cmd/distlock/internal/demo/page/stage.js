// Draws one frame: servers, processes, the links between them, and the database. See frame.go.

import { $, MS, each, html, seconds, set, svg, write } from "./dom.js";

const template = (id) => () => $(id).content.firstElementChild.cloneNode(true);

// drawStage draws the last of frames. step is the latest frame with an event.
export function drawStage(frames, step, fullness) {
  const frame = frames.at(-1);
  const event = step && frame.At - step.At < 700 * MS ? step.Event : {};
  const tokens = new Map(frames.flatMap((f) => f.Actors).filter((a) => a.Token).map((a) => [a.Token, a.Name]));
  set($("#servers"), { "data-count": frame.Servers.length });
  each($("#servers"), frame.Servers, template("#server"), (card, server, i) => drawServer(card, server, i, fullness));
  each($("#actors"), frame.Actors, template("#actor"), (card, actor) => drawActor(card, actor, frame, tokens));
  drawLinks(frame, event);
  $("#alarm").hidden = !frame.TwoHolders;
  $("#ballot").hidden = !frame.Ballot;
  $("#database").hidden = !frame.Database;
  if (frame.Ballot) drawBallot(frame.Ballot, frame.Servers);
  if (frame.Database) drawDatabase(frame, event, tokens);
}

const fill = (card, share) => ($(".bar i", card).style.width = `${100 * share}%`);

function drawControl(button, text, label, control) {
  write(button, text);
  set(button, { "aria-label": label, title: label, "data-control": JSON.stringify(control) });
}

function drawServer(card, server, i, fullness) {
  const { Name, State, Silent, Owner, Forever, Left, Vote, Note } = server;
  set(card, { "data-who": Owner, "data-state": State });
  write($("h3", card), Name);
  write($(".key", card), State !== "running" ? State : Silent ? "no reply" : Owner ? `${Owner}’s key` : "no key");
  write($(".detail", card), Forever ? "never expires" : Left ? `${seconds(Left)} left` : "");
  write($(".note", card), { yes: "✓ yes", no: "✕ no", late: "too late" }[Vote] ?? Note);
  $(".bar", card).classList.toggle("idle", !Left && !Forever);
  fill(card, fullness(server));
  const [text, Do] = State === "running" ? ["Kill", "kill"] : ["Start", "restart"];
  drawControl($("button", card), text, `${text} ${Name}`, { Do, Server: i });
}

// describe returns a headline and a detail for a process.
function describe({ State, Belief, Acts, Backed, Left }) {
  if (State === "dead") return ["is dead", ""];
  if (State === "frozen") return ["is frozen", Acts ? "thinks it has the lock" : ""];
  if (Belief === "lost") return ["lost the lock", Acts ? "but keeps working" : "and knows it"];
  if (Belief !== "holding") return [Belief === "waiting" ? "is waiting" : "has no lock", ""];
  return [Backed ? "has the lock" : "thinks it has it", Left ? `its timer: ${seconds(Left)} left` : ""];
}

function drawActor(card, actor, frame, tokens) {
  const { Name, State, Acts, Work, Worked, Links } = actor;
  const [status, detail] = describe(actor);
  set(card, { "data-who": Name, "data-state": State, "data-acts": Acts });
  write($(".badge", card), Name);
  write($(".status", card), status);
  write($(".detail", card), detail);
  drawToken($(".token", card), actor, tokens);
  $(".work", card).classList.toggle("idle", !Work);
  write($(".work p", card), `work: ${seconds(Worked, 0)} of ${seconds(Work, 0)}`);
  fill(card, Work && Worked / Work);

  const verb = State === "frozen" ? "Wake" : "Freeze";
  drawControl($(".freeze", card), verb, `${verb} ${Name}`, { Do: verb.toLowerCase(), Actor: Name });
  const [text, Do] = Links.every((link) => link === "cut") ? ["Connect", "heal"] : ["Cut off", "cut"];
  drawControl($(".cut", card), text, `${text} ${Name}`, { Do, Actor: Name });
  each($(".links", card), Links.length > 1 ? Links : [], () => html("button"), (button, link, i) => {
    const label = `Cut the link from ${Name} to ${frame.Servers[i].Name}`;
    drawControl(button, i + 1, label, { Do: link === "cut" ? "heal" : "cut", Actor: Name, Server: i });
    set(button, { "aria-pressed": link === "cut" });
  });
}

// drawToken leaves out the first digits of a long token, if all tokens of the scene share them.
function drawToken(element, { Token: token, Generation }, tokens) {
  if (!token) return element.replaceChildren();
  const differs = (digit, i) => [...tokens.keys()].some((t) => t.length !== token.length || t[i] !== digit);
  const same = tokens.size > 1 ? [...token].findIndex(differs) : token.length;
  const skip = Math.max(0, Math.min(same, token.length - 9));
  const digits = (skip ? "…" : "") + token.slice(skip).replace(/\B(?=(\d{3})+$)/g, ",");
  write(set(element, { title: token }), `${Generation ? `generation ${Generation}, ` : ""}token ${digits}`);
}

const column = (i, of) => (100 * (i + 0.5)) / of;

// drawWires draws lines that begin at a process. Coordinates are percentages.
function drawWires(parent, wires) {
  each(parent, wires, () => svg("g", {}, svg("line"), svg("text")), (g, { who, from, to, state, flow }) => {
    const along = (axis) => `${from[axis] + 0.68 * (to[axis] - from[axis])}%`;
    set(g, { "data-who": who, "data-link": state, "data-flow": flow });
    set($("line", g), { x1: `${from[0]}%`, y1: `${from[1]}%`, x2: `${to[0]}%`, y2: `${to[1]}%` });
    write(set($("text", g), { x: along(0), y: along(1) }), { cut: "✕", mute: "?", slow: "slow" }[state] ?? "");
  });
}

function drawLinks({ Actors, Servers }, event) {
  drawWires($("#links"), Actors.flatMap((actor, a) => actor.Links.map((link, s) => {
    const server = Servers[s];
    const state = actor.State === "dead" || server.State !== "running" ? "none" : link;
    const out = event.Kind === "request" && event.Who === actor.Name && state !== "cut";
    const granted = event.Kind === "reply" && event.Who === actor.Name && server.Owner === actor.Name;
    const back = state === "up" && (granted || (event.Kind === "vote" && event.Who === server.Name));
    const to = [column(s, Servers.length) + (a ? 2 : -2), 0];
    return { who: actor.Name, from: [column(a, 2), 100], to, state, flow: out ? "out" : back ? "back" : "" };
  })));
}

function drawBallot({ Quorum, Outcome, TTL, Elapsed, Drift, Valid }, servers) {
  const yes = servers.filter((s) => s.Vote === "yes").length;
  const ms = (d) => `${(d / MS).toLocaleString("en", { minimumFractionDigits: 1, maximumFractionDigits: 1 })} ms`;
  each($("#ballot .pips"), servers, () => html("i"), (pip, s) => set(pip, { "data-vote": s.Vote }));
  set($("#ballot"), { "data-outcome": yes >= Quorum ? Outcome || "won" : Outcome });
  write($("#ballot .count"), `${yes} said yes, ${Quorum} needed`);
  const rows = {
    won: ["TTL", ms(TTL), "− elapsed", ms(Elapsed), "− drift", ms(Drift), "= usable", ms(Valid)],
    lost: ["does not apply", ""],
  }[Outcome] ?? ["not known yet", ""];
  $("#ballot .sum").replaceChildren(...rows.map((text, i) => html(i % 2 ? "dd" : "dt", {}, text)));
}

function drawDatabase({ Actors, Database }, event, tokens) {
  const { Unfenced, Fenced, Payments, Token, Refused } = Database;
  drawWires($("#queries"), Actors.map(({ Name, State }, a) => ({
    who: Name, from: [column(a, 2), 0], to: [a ? 52 : 48, 100], state: State === "dead" ? "none" : "up",
    flow: event.Kind === "query" && event.Who === Name ? "out" : "",
  })));
  const draw = (half, tone, ...texts) => texts.forEach((text, i) => write(set($(half), { "data-tone": tone }).children[i], text));
  if (Fenced === null) draw("#unfenced", "", "Payments", Payments, "with a unique index");
  else if (Unfenced === Fenced) draw("#unfenced", "", "Balance, unfenced", Unfenced, "accepts every write");
  else draw("#unfenced", "harm", "Balance, unfenced", Unfenced, "accepted a late write");
  const largest = `${tokens.get(Token)}’s`;
  const rule = Refused ? `refused ${Refused}: below ${largest}` : Token ? `refuses any below ${largest}` : "has seen no token yet";
  draw("#fenced", Refused && "rescue", Fenced === null ? "Fence" : "Balance, fenced", Fenced ?? "", rule);
  drawToken($("#fenced .token"), Database, tokens);
}
