// Draws the history of a scene: a lane for each server and for each process.

import { $, SECOND, set, svg, write } from "./dom.js";

const LABELS = 76; // the width of the lanes' names, in pixels
const STEP = 0.25 * SECOND; // events are drawn at least this far apart
const SHORTEST = 4 * SECOND; // the time that the chart spans
const LONGEST = 40 * SECOND;

// stretch returns a place on the time axis for each frame.
function stretch(frames) {
  let extra = 0;
  let lastEvent = 0;
  return frames.map(({ At, Event }) => {
    if (Event) {
      extra += Math.max(0, STEP - (At - lastEvent));
      lastEvent = At;
    }
    return At + extra;
  });
}

function look(actor) {
  if (actor?.State === "frozen") return "frozen";
  if (actor?.State === "dead") return "dead";
  if (actor?.Acts) return actor.Token && !actor.Left ? "still works" : "holds";
  return actor?.Belief === "waiting" ? "waits" : "";
}

export function drawChart(frames, fullness) {
  const chart = $("#chart");
  const { Servers, Actors } = frames.at(-1);
  const places = stretch(frames);
  places.push(places.at(-1) + STEP / 2); // where the last frame ends
  const first = places.findIndex((place) => place >= places.at(-1) - LONGEST);
  const span = Math.max(SHORTEST, places.at(-1) - places[first]);
  const width = Math.max(0, chart.clientWidth - LABELS);
  const x = (i) => LABELS + (width * (places[i] - places[first])) / span;
  const shapes = [];
  let y = 0;

  // spans calls draw for each series of frames that have the same value, unless it is empty.
  const spans = (valueOf, draw) => {
    for (let from = first, to = first; from < frames.length; from = to) {
      const value = valueOf(frames[from]);
      while (to < frames.length && valueOf(frames[to]) === value) to++;
      if (value) draw(value, from, to);
    }
  };
  const box = (from, to, y, height, rest) => svg("rect", { x: x(from), width: x(to) - x(from), y, height, rx: 3, ...rest });
  const lane = (name, height, valueOf, draw) => {
    shapes.push(svg("text", { y: y + height / 2 }, name), svg("rect", { class: "lane", x: LABELS, y, width, height, rx: 3 }));
    spans(valueOf, draw);
    y += height + 3;
  };

  const height = Math.max(11, 40 / Servers.length);
  Servers.forEach(({ Name }, s) => lane(Name, height, (f) => f.Servers[s].Owner, (owner, from, to) => {
    const tops = frames.slice(from, to).map((f, i) => `${x(from + i)},${y + height * (1 - fullness(f.Servers[s]))}`);
    shapes.push(svg("path", { "data-who": owner, d: `M${x(from)},${y + height} ${tops.join(" ")} H${x(to)} V${y + height}` }));
  }));

  const top = (y += 4);
  Actors.forEach(({ Name }, a) => lane(`process ${Name}`, 18, (f) => look(f.Actors[a]), (word, from, to) => {
    const label = svg("text", { x: x(from) + 5, y: y + 9 }, x(to) - x(from) > 7 * word.length + 6 ? word : "");
    shapes.push(svg("g", { "data-who": Name, "data-look": word }, box(from, to, y, 18), label));
  }));
  spans((f) => f.TwoHolders, (_, from, to) => shapes.push(box(from, to, top - 2, y - top + 1, { class: "overlap" })));

  const every = [1, 2, 5].find((n) => (width * n * SECOND) / span > 44) ?? 10;
  spans((f) => `${every * Math.floor(f.At / SECOND / every)} s`, (label, from) => {
    if ((from === 0 || from > first) && x(from) < LABELS + width - 26) shapes.push(svg("text", { x: x(from), y: y + 8 }, label));
  });
  set(chart, { height: y + 16 }).replaceChildren(...shapes);

  write($("#legend"), [
    frames.some((f) => f.Servers.some((s) => s.Left)) && "A key shrinks as its TTL runs out.",
    frames.some((f) => f.TwoHolders) && "The red box marks two holders.",
    "Quick steps are stretched.",
  ].filter(Boolean).join(" "));
}
