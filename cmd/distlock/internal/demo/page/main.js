// Chooses scenes and plays them. The stories and all their words come from the server.

import { drawChart } from "./chart.js";
import { $, MS, SECOND, each, html, seconds, set, write } from "./dom.js";
import { Run, post } from "./run.js";
import { drawStage } from "./stage.js";

const stories = await (await fetch("stories")).json();
const scenes = stories.flatMap((story) => story.Scenes.map((s, i) => Object.assign(s, { story, path: `${story.Name}/${i + 1}` })));

let scene;
let run = null; // until the user presses Play

// choose shows the scene that the address names. It starts nothing, since any site can link here.
function choose() {
  const path = location.hash.slice(1);
  const before = scene?.story;
  scene = scenes.find((s) => s.path === path || s.story.Name === path) ?? scenes[0];
  run?.stop();
  run = null;
  if (scene.story !== before) drawStory(scene.story);
  const playground = scenes.find((s) => s.Interactive && s.Backend === scene.Backend);
  $("#invitation").hidden = !playground || scene.Interactive;
  $("#invitation a").href = `#${playground?.path}`;
  $("#player").classList.toggle("interactive", scene.Interactive);
  $("#title").replaceChildren(scene.Title, " ", html("small", {}, `${scene.Backend} · scene ${scene.story.Scenes.indexOf(scene) + 1}/${scene.story.Scenes.length}`));
  draw();
}

function play(chosen) {
  history.replaceState(null, "", `#${chosen.path}`);
  choose();
  run = new Run(`play/${scene.path}`);
  draw();
  $("#play").focus({ preventScroll: true });
  $("#player").scrollIntoView();
}

function drawStory(story) {
  document.title = `${story.Name} · distlock`;
  each($("#stories"), stories, (s) => html("a", { href: `#${s.Name}` }, s.Name), (a, s) => set(a, { "aria-current": s === story }));
  write($("#question"), story.Question);
  write($("#setting"), story.Setting[0]);
  write($("#example"), story.Setting[1] ?? "");
  write($("#answer span"), story.Answer);
  $("#scenes").replaceChildren(...[...Map.groupBy(story.Scenes, (s) => s.Title)].map(([title, group]) => {
    const alone = story.Scenes.every((s) => s.Backend === group[0].Backend);
    for (const s of group) {
      s.button = html("button", { class: alone ? "title" : "", "aria-label": `Play ${title} on ${s.Backend}` }, alone ? title : s.Backend);
      s.button.onclick = () => play(s);
      s.result ??= html("p", { class: "quiet", "data-prefix": group.length > 1 ? `${s.Backend}: ` : "" });
    }
    return html("li", {}, alone ? "" : html("p", { class: "title" }, title), ...group.map((s) => s.button), ...group.map((s) => s.result));
  }));
  scrollTo(0, 0);
}

const sentence = ({ Kind = "", Who, Text }) => html("p", { "data-tone": Kind }, html("b", { "data-who": Who }, Who), " ", Text);

function caption() {
  if (!run) return [];
  if (run.finished && run.end.Error) return [{ Kind: "harm", Who: "The scene did not finish:", Text: run.end.Error }];
  if (run.finished && scene.Interactive) return [{ Who: "", Text: run.end.Conclusion }];
  if (run.finished) {
    const harm = run.frames.some((f) => f.TwoHolders || f.Event?.Kind === "harm");
    return [{ Kind: harm ? "harm" : "rescue", Who: harm ? "✕ RESULT" : "✓ RESULT", Text: run.end.Conclusion }];
  }
  const events = run.steps.map((f) => f.Event);
  if (events.length > 0 && scene.Interactive) return events.slice(-4);
  if (events.length > 0) return [{ ...events.at(-1), Text: events.at(-1).Text + (run.repeats > 1 ? ` ×\u00a0${run.repeats}` : "") }];
  return [{ Who: "", Text: run.frames.length ? run.notes.join(" ") : "Starting servers and processes …" }];
}

// gauge returns a function that tells how full a key is, from 0 to 1.
function gauge(frames) {
  const longest = {};
  for (const { Owner, Left } of frames.flatMap((f) => f.Servers)) longest[Owner] = Math.max(longest[Owner] ?? 0, Left);
  return ({ Owner, Left }) => (longest[Owner] ? Left / longest[Owner] : Number(Owner !== ""));
}

function draw() {
  const frames = run?.frames.slice(0, run.index + 1) ?? [];
  const steps = run?.steps ?? [];
  const state = !run ? "ready" : run.finished ? "finished" : run.paused ? "paused" : "playing";
  const next = scenes[scenes.indexOf(scene) + 1];
  set($("#player"), { "data-state": state });
  write($("#play"), { ready: "Play", finished: "Again", paused: "Continue", playing: scene.Interactive ? "Stop" : "Pause" }[state]);
  $("#play").classList.toggle("primary", state !== "finished");
  set($("#back"), { "aria-disabled": !steps.length });
  set($("#forward"), { "aria-disabled": !run || run.finished });
  $("#next").hidden = state !== "finished" || !next || scene.Interactive;
  write($("#next"), next?.story === scene.story ? "Next scene" : "Next story");
  const at = frames.at(-1)?.At;
  write($("#clock"), steps.length ? seconds(at, at < SECOND ? 3 : 1) : "");

  const lines = caption().map(sentence);
  if (lines.map((p) => p.textContent).join("") !== $("#caption").textContent) $("#caption").replaceChildren(...lines);

  const log = $("#steps");
  const atEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 4;
  each(log, steps, (f) => html("li", {}, html("time", {}, seconds(f.At, 3)), sentence(f.Event)));
  if (atEnd) log.scrollTop = log.scrollHeight;
  write($("#notes"), run?.notes.join(" ") ?? "Nothing yet.");

  for (const s of scene.story.Scenes) set(s.button, { "aria-current": s === scene });
  const concluded = run?.finished && run.end.Conclusion && !scene.Interactive;
  if (concluded) write(scene.result, run.end.Conclusion);
  $("#answer").hidden = !concluded || next?.story === scene.story;
  write($("#hint"), frames.at(-1)?.Hint ?? "");

  $("#poster").hidden = frames.length > 0;
  $("#stage").hidden = frames.length === 0;
  if (frames.length > 0) {
    const fullness = gauge(frames);
    drawStage(frames, run.finished ? null : steps.at(-1), fullness);
    drawChart(frames, fullness);
  }
  for (const button of document.querySelectorAll("[data-control]")) {
    set(button, { "aria-disabled": state !== "playing" || button.matches('[data-state="starting"] *') });
  }
}

function toggle() {
  if (!run || run.finished) return play(scene);
  if (scene.Interactive) run.stop();
  else run.paused = !run.paused;
  draw();
}

function step(direction) {
  if (!run || scene.Interactive) return;
  run.paused = true;
  run[direction]();
  draw();
}

let lastTick = 0;
let drawn;

function tick(now) {
  requestAnimationFrame(tick);
  const elapsed = Math.min(now - lastTick, 250) * MS; // a hidden tab gets no ticks, and must skip nothing
  lastTick = now;
  if (!run || run.paused || run.finished) return;
  if (scene.Interactive || $("#real-time").checked) run.catchUp();
  else run.advance(elapsed);
  if (run.finished || run.frames[run.index] !== drawn) draw();
  drawn = run.frames[run.index];
}

$("#play").onclick = toggle;
$("#next").onclick = () => {
  const next = scenes[scenes.indexOf(scene) + 1];
  if (next.story === scene.story) return play(next);
  $("#play").focus();
  location.hash = next.path;
};
$("#back").onclick = () => step("back");
$("#forward").onclick = () => step("forward");
$("#stage").onclick = ({ target }) => {
  // A control fails only if the scene has ended, and the run reports that.
  if (target.dataset.control && !run.end) post("control", { body: target.dataset.control }).catch(() => {});
};
addEventListener("keydown", (e) => {
  if (e.altKey || e.ctrlKey || e.metaKey || e.shiftKey) return;
  if (e.key === "ArrowLeft") step("back");
  else if (e.key === "ArrowRight") step("forward");
  else if (e.key === " " && !e.repeat && !e.target.closest("button, input")) toggle();
  else return;
  e.preventDefault();
});
addEventListener("hashchange", choose);
addEventListener("pagehide", choose);
addEventListener("resize", draw);
choose();
requestAnimationFrame(tick);
