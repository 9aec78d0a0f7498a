// Creates elements and formats values for the reader. Untrusted strings are only ever inserted as text, never as HTML.
import { LANGUAGE, label } from "./texts.mjs"

// The browser's locale also knows the reader's region, and so the usual form of a date.
const LOCALE = globalThis.navigator?.language?.startsWith(LANGUAGE) ? navigator.language : LANGUAGE
const DATE_AND_TIME = new Intl.DateTimeFormat(LOCALE, { dateStyle: "long", timeStyle: "long" })
const TIME_OF_DAY = new Intl.DateTimeFormat(LOCALE, { timeStyle: "long" })

export const byId = (id) => document.getElementById(id)

/** Returns the text of the file's part `carried`, `beside` or `remarks`. They are in a script element because Chromium saves templates empty. */
export const enclosedText = (part) => new RegExp(`<template id="${part}">([^<]*)`).exec(parent.document.getElementById("enclosed").text)?.[1] ?? ""

/** Lets the browser repaint and handle input. */
export const nextTask = () => new Promise((resolve) => setTimeout(resolve))

export function createElement(tag, text = "", props = {}, ...inner) {
  const element = Object.assign(document.createElement(tag), text === "" ? {} : { textContent: text }, props)
  element.append(...inner)
  return element
}

const formatWith = (format, ms) => (isNaN(new Date(Number(ms))) ? String(ms) : format.format(Number(ms)))
export const formatTime = (ms) => formatWith(DATE_AND_TIME, ms)
export const formatTimeOfDay = (ms) => formatWith(TIME_OF_DAY, ms)

/** Formats the end of a period, without the date if it is that of the start. */
export const formatEnd = (first, last) => (new Date(Number(first)).toDateString() === new Date(Number(last)).toDateString() ? formatTimeOfDay(last) : formatTime(last))

const formatUnit = (count, unit, unitDisplay) => new Intl.NumberFormat(LOCALE, { style: "unit", unit, unitDisplay, maximumFractionDigits: 1 }).format(count)

export function formatSize(bytes) {
  const power = Math.max(0, Math.min(3, Math.floor(Math.log10(Number(bytes) || 1) / 3)))
  return formatUnit(Number(bytes) / 1000 ** power, ["byte", "kilobyte", "megabyte", "gigabyte"][power], power ? "short" : "long")
}

const splitTime = (seconds) => [Math.floor(seconds / 3600), Math.floor(seconds / 60) % 60, seconds % 60]

/** Formats a length of time in words. */
export function formatLength(ms) {
  if (ms < 60_000) return formatUnit(Math.max(ms > 0 ? 100 : 0, ms) / 1000, "second", "long")
  const parts = splitTime(Math.round(ms / 1000)).map((count, at) => count && formatUnit(count, ["hour", "minute", "second"][at], "long"))
  return parts.filter(Boolean).join(" ")
}

/** Formats a position in the recording, such as 1:02:03. */
export function formatClock(ms) {
  const [hours, minutes, seconds] = splitTime(Math.max(0, Math.floor(ms / 1000)))
  const two = (count) => String(count).padStart(2, "0")
  return hours ? `${hours}:${two(minutes)}:${two(seconds)}` : `${minutes}:${two(seconds)}`
}

/** Formats spans of positions, such as "10:00 to 12:00". */
export const formatSpans = (spans) => spans.map(({ first, last }) => label("span", formatClock(first), formatClock(last))).join(", ")

/** Makes the characters visible with which a recorded text could reorder the sentence around it. */
export const plainText = (text) => String(text).replace(/[\u202a-\u202e\u2066-\u2069]/g, "\ufffd")

const RIGHT_TO_LEFT = /[\u0590-\u08ff\u200f\ufb1d-\ufdff\ufe70-\ufefe\u{10800}-\u{10fff}\u{1e800}-\u{1efff}]/u

/** Prepares a recorded text for insertion into a sentence, so that neither reorders the other. */
export const isolated = (text) => (RIGHT_TO_LEFT.test(text) ? `\u2068${plainText(text)}\u2069` : plainText(text))
