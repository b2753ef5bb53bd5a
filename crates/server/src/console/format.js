// Numbers, times and names as people read them.
import { el } from './dom.js';

const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB', 'EiB'];
const SECOND = 1000;
const MINUTE = 60 * SECOND;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;

const NUMBERS = new Intl.NumberFormat('en', { maximumFractionDigits: 2 });

/** A number, rounded unless it is small. */
export const count = number => NUMBERS.format(Math.abs(number) < 10 ? Number(number) : Math.round(Number(number)));

export function size(bytes) {
  let rest = Number(bytes);
  let unit = 0;
  for (; rest >= 1024 && unit < UNITS.length - 1; unit++) rest /= 1024;
  return `${rest < 10 && unit > 0 ? rest.toFixed(1) : Math.round(rest)} ${UNITS[unit]}`;
}

/** How long something takes, in its largest unit. */
export function span(ms) {
  const [unit, name] = [
    [DAY, 'd'],
    [HOUR, 'h'],
    [MINUTE, 'min'],
    [SECOND, 's'],
    [1, 'ms'],
  ].find(([unit]) => ms >= unit) ?? [1, 'ms'];
  const many = ms / unit;
  return `${many < 10 ? Number(many.toFixed(1)) : Math.round(many)} ${name}`;
}

/** The same of a time in seconds. */
export const seconds = value => span(value * 1000);

/** The milliseconds since 1970 of a hybrid timestamp, whose lower 18 bits count within one. */
export const msOf = timestamp => Number(BigInt(timestamp) >> 18n);

const two = number => String(number).padStart(2, '0');

/** Hours and minutes of the day here, with seconds if there is room. */
export function clock(ms, seconds = false) {
  const at = new Date(ms);
  const parts = [at.getHours(), at.getMinutes(), ...(seconds ? [at.getSeconds()] : [])];
  return parts.map(two).join(':');
}

const ZONES = new Intl.DateTimeFormat('en', { timeZoneName: 'shortOffset' });

/** The browser's time zone at that time, such as `UTC+2`. */
export function zone(ms) {
  const { value } = ZONES.formatToParts(ms).find(({ type }) => type === 'timeZoneName');
  return value.replace('GMT', 'UTC').replace(/\+0$/, '');
}

/** A time of day with its zone. */
export const zoned = (ms, seconds = false) => `${clock(ms, seconds)} ${zone(ms)}`;

/** The distance from now, such as `in 54 min` or `2 h ago`. */
export const relative = ms => (ms > Date.now() ? `in ${span(ms - Date.now())}` : `${span(Date.now() - ms)} ago`);

/** A moment in this place's time. */
export function moment(ms) {
  const at = new Date(ms);
  const day = `${at.getFullYear()}-${two(at.getMonth() + 1)}-${two(at.getDate())}`;
  return el('time', { datetime: at.toISOString() }, `${day} ${zoned(ms, true)}`);
}

export const many = (number, one, more = `${one}s`) => `${count(number)} ${Number(number) === 1 ? one : more}`;

export const capitalized = text => text.charAt(0).toUpperCase() + text.slice(1);
