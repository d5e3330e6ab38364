// The live diagram: producers, NameServer, brokers, consumers, and what moves between them.
//
// Every number is measured and every dot stands for something that happened: messages stored, messages this page
// received, route lookups this page caused, brokers that registered. Nothing moves for show. When the system asks for less
// motion, a line lights up instead.

import { Index, type JSX, Show } from "solid-js";
import { useCluster } from "../data/cluster.ts";
import { f, t } from "../i18n/index.ts";
import { Address } from "./address.tsx";
import { roleOf } from "./cluster.tsx";
import { Edge } from "./edge.tsx";

const MOST_BROKERS = 8;

export function Flow(): JSX.Element {
  const { session, watch, tail, outbox } = useCluster();
  const rates = () => watch.samples().at(-1);
  const into = () => rates()?.in ?? null;
  const out = () => rates()?.out ?? null;
  const kept = () => watch.userTopics().reduce((sum, topic) => sum + (watch.view(topic)?.messages ?? 0n), 0n);
  const stored = () => Math.ceil(into() ?? 0);
  const pulled = () => Math.ceil(out() ?? 0);

  return (
    <section class="card flow" aria-labelledby="flow-title">
      <h2 id="flow-title" class="hidden">
        {t().flow.title}
      </h2>
      <p class="hidden">{t().flow.summary(f().rate(into()), f().count(kept()), f().rate(out()))}</p>
      <div class="flow-grid" aria-hidden="true" data-live={session.status().kind === "live"}>
        <div class="node producers">
          <span class="node-name">{t().flow.producers}</span>
          <span class="node-figure in">
            {f().rate(into())} <small>{t().flow.perSecond}</small>
          </span>
          <span class="node-note">{t().flow.pageSent(f().count(outbox.sent()))}</span>
        </div>
        <Edge area="e1" number="①" label={t().flow.route} tone="route" count={outbox.lookups()} />
        <Edge area="e2" number="②" label={t().flow.send} tone="in" burst={stored()} round={watch.samples()} />
        <div class="node namesrv">
          <span class="node-name">{t().flow.nameServer}</span>
          <span class="node-strong"><Show when={session.address()} fallback={t().flow.inTab}>{(address) => <Address of={address()} />}</Show></span>
          <span class="node-note">{t().flow.topics(watch.userTopics().length, f().count(watch.userTopics().length))}</span>
        </div>
        <Edge area="e5" backwards number="⑤" label={t().flow.register} tone="route" count={watch.brokers().length} />
        <div class="node broker">
          <span class="node-name">{t().flow.broker}</span>
          <Show when={watch.brokers()[0]} fallback={<span class="node-strong">{t().flow.noBroker}</span>}>
            {(first) => (
              <span class="node-strong">{watch.brokers().length > 1 ? t().flow.brokers(watch.brokers().length) : first().name}</span>
            )}
          </Show>
          <Show when={watch.brokers().length > 1}>
            <ul class="machines">
              <Index each={watch.brokers().slice(0, MOST_BROKERS)}>
                {(broker) => (
                  <li class="machine" data-master={broker().id === 0} data-answers={broker().answers}>
                    {broker().name} <small>{roleOf(broker())}</small>
                  </li>
                )}
              </Index>
              <Show when={watch.brokers().length > MOST_BROKERS}>
                <li class="node-note">{t().flow.others(watch.brokers().length - MOST_BROKERS)}</li>
              </Show>
            </ul>
          </Show>
          <span class="node-note">{t().flow.kept(kept(), f().count(kept()))}</span>
        </div>
        <Edge area="e3" backwards number="③" label={t().flow.route} tone="route" count={tail.begun()} />
        <Edge area="e4" number="④" label={t().flow.pull} tone="out" burst={pulled()} round={watch.samples()} />
        <div class="node consumers">
          <span class="node-name">{t().flow.consumers}</span>
          <span class="node-figure out">
            {f().rate(out())} <small>{t().flow.perSecond}</small>
          </span>
          <span class="node-note">{t().flow.pageReceived(f().count(tail.received()))}</span>
        </div>
      </div>
    </section>
  );
}
