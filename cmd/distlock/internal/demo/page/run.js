import { MS, SECOND } from "./dom.js";

// A frame this close before an event may show its effect already.
const LEAD = 150 * MS;

export async function post(path, options) {
  const response = await fetch(path, { method: "POST", ...options });
  if (!response.ok) throw new Error(await response.text());
  return response;
}

// A Run receives the frames of one scene, and decides which to show. The scene never waits for the
// page, because leases expire in real time. The page falls behind instead.
export class Run {
  frames = []; // the first shows the state before the first event
  notes = [];
  end = null; // the report with the Conclusion or the Error
  index = 0; // of the frame on the screen
  finished = false; // the end is on the screen
  paused = false;

  #clock = 0; // the time in the scene
  #reading = 1.5 * SECOND; // how long the caption must still stay
  #abort = new AbortController();

  constructor(path) {
    const broken = (error) => this.#finish({ Error: `${error?.message ?? "no more data"}. Is distlock demo still running?` });
    this.#receive(path).then(broken, broken);
  }

  async #receive(path) {
    const response = await post(path, { signal: this.#abort.signal });
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let rest = "", chunk; !(chunk = await reader.read()).done; ) {
      const lines = (rest + chunk.value).split("\n");
      rest = lines.pop();
      for (const line of lines) this.#add(JSON.parse(line));
    }
  }

  #add(report) {
    if (report.Note) {
      this.notes.push(report.Note);
      this.#reading += readingTime(report.Note) / 2;
    } else if (!report.Frame) {
      this.#finish(report);
    } else if (this.frames.length === 1 && !report.Frame.Event) {
      this.frames[0] = report.Frame; // another process has started
    } else {
      this.frames.push(report.Frame);
    }
  }

  #finish(report) {
    this.end ??= report;
  }

  // stop ends the scene and its servers.
  stop() {
    this.#finish({ Conclusion: "Stopped." });
    this.#abort.abort();
  }

  // steps returns the frames with an event, up to the one on the screen.
  get steps() {
    return this.frames.filter((f, i) => f.Event && i <= this.index);
  }

  // repeats returns how often the latest event has happened.
  get repeats() {
    return this.steps.map(({ Event }) => Event.Who + Event.Text).filter((text, _, all) => text === all.at(-1)).length;
  }

  #nextEvent() {
    return this.frames.findIndex((f, i) => f.Event && i > this.index);
  }

  #show(index) {
    const frame = this.frames[index];
    this.index = index;
    this.#clock = frame?.At ?? 0;
    if (frame?.Event) this.#reading = this.repeats > 1 ? SECOND : readingTime(frame.Event.Text);
  }

  // advance lets time pass at its real speed, but stops before an event until the last one was read.
  advance(elapsed) {
    if (this.frames.length < 2 && !this.end) return;
    this.#reading -= elapsed;
    const next = this.#nextEvent();
    const limit = (this.frames.at(next)?.At ?? 0) - (this.#reading > 0 ? LEAD : 0);
    this.#clock = Math.max(this.#clock, Math.min(this.#clock + elapsed, limit));
    while (this.index + 1 !== next && this.frames[this.index + 1]?.At <= this.#clock) this.index++;
    if (this.#reading <= 0 && this.#clock >= limit) this.forward();
  }

  // catchUp shows the latest frame.
  catchUp() {
    this.#show(Math.max(0, this.frames.length - 1));
    this.finished = this.end !== null;
  }

  forward() {
    const next = this.#nextEvent();
    if (next >= 0) this.#show(next);
    else if (this.end) this.catchUp();
  }

  back() {
    this.#show(Math.max(0, this.frames.indexOf(this.steps.at(this.finished ? -1 : -2))));
    this.finished = false;
  }
}

const readingTime = (text) => SECOND + text.replace(/\d{5,}/, "").length * 45 * MS;
